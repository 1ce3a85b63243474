package mutant

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestToy runs the runner on a toy module whose entries are named after the
// verdict they must get.
func TestToy(t *testing.T) {
	root, err := filepath.Abs(filepath.Join("testdata", "toy"))
	if err != nil {
		t.Fatal(err)
	}
	before := read(t, filepath.Join(root, "toy.go"))
	chosen, err := choose(root, "")
	if err != nil {
		t.Fatal(err)
	}
	r := runner{root: root, tmp: t.TempDir(), limit: 15 * time.Second}
	outcomes := all(t.Context(), t.Context(), r, chosen, 4)
	for _, o := range outcomes {
		want, _, _ := strings.Cut(o.mutant.Name, "-")
		if !strings.EqualFold(string(o.verdict), want) {
			t.Errorf("%s is %s: %s", o.mutant.Name, o.verdict, o.why)
		}
		if want := want == "red" && o.mutant.Name != "red-subtest-two-hunks"; o.shared != want { // that one adds a constant
			t.Errorf("%s: in the shared build: %v, want %v", o.mutant.Name, o.shared, want)
		}
		if (o.why == "") != (o.verdict == red) {
			t.Errorf("%s is %s and says %q", o.mutant.Name, o.verdict, o.why)
		}
	}
	if got := read(t, filepath.Join(root, "toy.go")); got != before {
		t.Error("the runner wrote to the module")
	}
	var b bytes.Buffer
	if _, err := report(&b, outcomes); !errors.Is(err, ErrNotAllRed) {
		t.Errorf("a green mutant passes for good: %v", err)
	}
	if !strings.Contains(b.String(), "mutants: 4 red, 1 green, 6 broken") {
		t.Errorf("the closing line is wrong:\n%s", b.String())
	}
}

func TestRunChoosesAndSucceeds(t *testing.T) {
	var b bytes.Buffer
	o := Options{Root: filepath.Join("testdata", "toy"), Match: "^red-plain$", Parallel: 1, Limit: 15 * time.Second}
	if _, err := Run(t.Context(), o, &b); err != nil {
		t.Fatalf("%v\n%s", err, b.String())
	}
	if !strings.HasSuffix(b.String(), "mutants: 1 red, 0 green, 0 broken\n") {
		t.Errorf("said:\n%s", b.String())
	}
	o.Match = "no such"
	if _, err := Run(t.Context(), o, &b); err == nil {
		t.Error("a -run that chooses nothing succeeds")
	}
}

func TestBudget(t *testing.T) {
	chosen, err := choose(filepath.Join("testdata", "toy"), "^red-")
	if err != nil {
		t.Fatal(err)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	outcomes := all(t.Context(), over, runner{}, chosen, 1)
	var b bytes.Buffer
	if _, err := report(&b, outcomes); !errors.Is(err, ErrNotAllRed) {
		t.Errorf("a run in which nothing was run succeeds: %v", err)
	}
	b.Reset()
	if _, err := report(&b, append(outcomes, outcome{verdict: red})); err != nil {
		t.Errorf("a run whose time was over fails: %v", err)
	}
	if want := "mutants: 1 red, 0 green, 0 broken, 4 not run: the time was over\n"; !strings.HasSuffix(b.String(), want) {
		t.Errorf("said %q, want %q", b.String(), want)
	}
}

func TestParseRefuses(t *testing.T) {
	const body = "promise p\ntest . TestX\nfile a.go\n-a\n+b\n"
	for _, c := range []struct{ name, text, want string }{
		{"text before an entry", "promise p\n", "starts with [name]"},
		{"a name twice", "[a]\n" + body + "[a]\n" + body, "taken by line 1"},
		{"no promise", "[a]\ntest . TestX\nfile a.go\n-a\n+b\n", "no promise"},
		{"no test", "[a]\npromise p\nfile a.go\n-a\n+b\n", "no test"},
		{"no file", "[a]\npromise p\ntest . TestX\n", "no file"},
		{"lines without a file", "[a]\npromise p\n-a\n", "after its file"},
		{"nothing old", "[a]\npromise p\ntest . TestX\nfile a.go\n+b\n", "no old text"},
		{"no change", "[a]\npromise p\ntest . TestX\nfile a.go\n a\n", "changes nothing"},
		{"an unknown word", "[a]\npromises p\n", "unknown word"},
	} {
		if _, err := Parse(strings.NewReader(c.text), "test"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// TestList reads the real list, so that a slip in it shows in seconds.
func TestList(t *testing.T) {
	ms, err := choose(filepath.Join("..", ".."), "")
	if err != nil {
		t.Fatal(err)
	}
	const maxMutants = 400 // each quotes source text, and so burdens every change of it
	if len(ms) > maxMutants {
		t.Errorf("there are %d mutants, and %d are allowed: keep only those of a guarantee or a numbered invariant", len(ms), maxMutants)
	}
	tests := map[string]string{} // the source of each package's tests
	for _, m := range ms {
		if _, err := m.Overlay(filepath.Join("..", ".."), t.TempDir()); err != nil {
			t.Errorf("%s (%s line %d): %v", m.Name, m.List, m.Line, err)
		}
		if tests[m.Package] == "" {
			files, _ := filepath.Glob(filepath.Join("..", "..", m.Package, "*_test.go")) // the pattern is valid
			for _, file := range files {
				tests[m.Package] += read(t, file)
			}
		}
		if name, _, _ := strings.Cut(m.Test, "/"); !strings.Contains(tests[m.Package], "\nfunc "+name+"(") {
			t.Errorf("%s (%s line %d): %s has no test %s", m.Name, m.List, m.Line, m.Package, name)
		}
	}
}

// TestCanaries: each of them applies, and is found by a rule that there is.
func TestCanaries(t *testing.T) {
	f, err := os.Open(filepath.Join("..", "canaries.txt"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	canaries, err := Parse(f, "run")
	if err != nil {
		t.Fatal(err)
	}
	judges, err := filepath.Glob(filepath.Join("..", "judge", "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var rules strings.Builder
	for _, file := range append(judges, filepath.Join("..", "sim", "boots", "judge.go")) {
		if !strings.HasSuffix(file, "_test.go") {
			rules.WriteString(read(t, file))
		}
	}
	for _, c := range canaries {
		if _, err := Share(filepath.Join("..", ".."), []Entry{c}); err != nil && !strings.HasPrefix(c.By, "smoke ") {
			t.Error(err)
		}
		if _, err := c.Overlay(filepath.Join("..", ".."), t.TempDir()); err != nil {
			t.Errorf("%s (line %d): %v", c.Name, c.Line, err)
		}
		if !strings.Contains(rules.String(), `"`+c.Promise+`"`) && !strings.Contains(rules.String(), "`"+c.Promise+"`") {
			t.Errorf("%s (line %d): no judge has the rule %q", c.Name, c.Line, c.Promise)
		}
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
