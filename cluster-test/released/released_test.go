package released

import (
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const root = "../.."

// commits are the released versions.
var commits = []string{"b68b8d3", "581cd5d", "cd7bf66"}

// known are the breaks that were released, and so cannot be undone.
var known = []string{
	"recipes: ItemOptions: old is comparable, new is not",
	"recipes/lockexec: Options: old is comparable, new is not",
	"recipes: Service: old is comparable, new is not", // programs get only pointers to it
}

// promised returns the packages that api.txt lists.
func promised(t *testing.T) (dirs []string) {
	text, err := os.ReadFile(root + "/internal/repotest/testdata/api.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		dir, _, _ := strings.Cut(line, ":")
		dirs = append(dirs, dir)
	}
	return slices.Compact(dirs)
}

// A program that was written against a released version still compiles.
func TestReleasedPrograms(t *testing.T) {
	now, err := Now(t.Context(), root)
	if err != nil {
		t.Fatal(err)
	}
	for _, commit := range frozen {
		t.Run("importable packages since "+commit, func(t *testing.T) { compareImportable(t, now, commit) })
	}
	seen := map[string]bool{}
	for _, commit := range commits {
		old, err := now.At(t.Context(), root, commit)
		if err != nil {
			if shallow, _ := output(t.Context(), root, "git", "rev-parse", "--is-shallow-repository"); string(shallow) != "false\n" {
				t.Skipf("this copy lacks the history; in a clone, run git fetch --unshallow: %v", err)
			}
			t.Fatal(err)
		}
		for _, dir := range promised(t) {
			breaks, err := Breaks(old, now, dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range breaks {
				if dir == "embed" && !strings.HasPrefix(b, "EtcdConfig") && !strings.HasPrefix(b, "Err") {
					continue // of embed, only what node refers to is promised
				}
				b = dir + ": " + b
				if !slices.Contains(known, b) {
					t.Errorf("since %s: %s", commit, b)
				}
				seen[b] = true
			}
		}
	}
	for _, b := range known {
		if !seen[b] {
			t.Errorf("a known break was not found: %s", b)
		}
	}
}

func TestBreaks(t *testing.T) {
	const head = "package p\nimport \"" + module + "/internal/q\"\ntype A = q.T\n"
	version := func(p, q string) *Version {
		return (&Version{files: token.NewFileSet()}).With(fstest.MapFS{"p/p.go": {Data: []byte(head + p)}, "internal/q/q.go": {Data: []byte("package q\n" + q)}})
	}
	const p, q = "type O struct{ N int }\nfunc F(O) {}", "type T struct{ S string }"
	for _, c := range []struct{ p, q, want string }{
		{p + "\nfunc G() {}", "type T struct{ S, More string }", ""},
		{"type O struct{ N int }", q, "F: removed"},
		{"type O struct{ N int }\nfunc F(O, ...int) {}", q, "F: changed"},
		{"type O struct{ N int; l []int }\nfunc F(O) {}", q, "O: old is comparable"},
		{p, "type T struct{ S string; l []int }", "A: old is comparable"},
		{p, "type T struct{}", "A.S: changed"},
	} {
		got, err := Breaks(version(p, q), version(c.p, c.q), "p")
		if err != nil || len(got) != min(len(c.want), 1) || !strings.HasPrefix(strings.Join(got, ""), c.want) {
			t.Errorf("%s; %s: %q and %v, want %q", c.p, c.q, got, err, c.want)
		}
	}
}
