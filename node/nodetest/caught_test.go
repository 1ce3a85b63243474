package nodetest_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// asChild is set in the child processes of TestCaught.
const asChild = "QUORATE_NODETEST_CHILD"

// children are tests that must fail, with substrings of their expected output.
var children = map[string]struct {
	fn   func(t *testing.T, v *nodetest.VirtualNode)
	want []string
}{
	"careless":  {writeAfterLockLoss, []string{"a write with fence", "lease", "expires"}},
	"repeating": {func(t *testing.T, v *nodetest.VirtualNode) { enqueueInTransaction(t, v) }, []string{"write_in_transaction"}},
	"stopped":   {func(t *testing.T, v *nodetest.VirtualNode) { t.FailNow() }, nil},
	"panicked":  {func(t *testing.T, v *nodetest.VirtualNode) { panic("out of luck") }, []string{"out of luck"}},
	"stuck": {func(t *testing.T, v *nodetest.VirtualNode) {
		go func() { <-make(chan int) }()
	}, []string{"deadlock"}},
}

// writeAfterLockLoss keeps writing after it has lost the lock.
func writeAfterLockLoss(t *testing.T, v *nodetest.VirtualNode) {
	p := v.Process("careless", recipes.Options{TTL: recipes.MinTTL})
	h, err := p.Recipes().Mutex("x").Lock(p.Context())
	if err != nil {
		t.Fatal(err)
	}
	var last int64
	write := func(fence int64) {
		if fence < last {
			t.Errorf("a write with fence %d came after one with %d", fence, last)
		}
		last = fence
	}
	v.ExpireLease(v.LeaseOf(h.Key()))
	next, err := v.Recipes().Mutex("x").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	write(next.Fence())
	time.Sleep(time.Second)
	write(h.Fence()) // without checking h.Valid
}

// A failing test reports its seed and how to replay it. After a few failures, no more seeds are started.
func TestCaught(t *testing.T) {
	if name := os.Getenv(asChild); name != "" {
		nodetest.Virtual(t, 100, children[name].fn)
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, child := range children {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command(self, "-test.run=^TestCaught$", "-test.v")
			cmd.Env = append(os.Environ(), asChild+"="+name, "TMPDIR="+t.TempDir()) // a panic leaves files
			out, err := cmd.CombinedOutput()
			if err == nil {
				t.Fatalf("it passed:\n%s", out)
			}
			replay := regexp.MustCompile(`seed (\d+) failed; repeat it with: QUORATE_SEED=(\d+) go test -count=1 -run '\^TestCaught\$' \.`)
			m := replay.FindSubmatch(out)
			if m == nil || string(m[1]) != string(m[2]) {
				t.Errorf("no line says how to repeat it:\n%s", out)
			}
			for _, want := range child.want {
				if !strings.Contains(string(out), want) {
					t.Errorf("no %q in:\n%s", want, out)
				}
			}
			if n := strings.Count(string(out), "=== RUN   TestCaught/seed="); n > 50 {
				t.Errorf("%d of 100 seeds were run", n)
			}
		})
	}
}

// QUORATE_SEED selects seeds, even beyond the count passed to Virtual. Invalid values are rejected.
func TestSeedVariable(t *testing.T) {
	for text, want := range map[string]string{
		"17": "17", "3, 5,8-10": "3 5 8 9 10", "1000-1001": "1000 1001",
	} {
		t.Setenv(nodetest.SeedVariable, text)
		var ran seeds
		nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) { ran.add(v.Seed()) })
		if got := ran.String(); got != want {
			t.Errorf("%s=%q ran %s, want %s", nodetest.SeedVariable, text, got, want)
		}
	}
	for _, text := range []string{"x", "5-3", "1-", "-1", "1,,2", "1-99999999999"} {
		if _, err := nodetest.ChosenSeeds(text, 2); err == nil {
			t.Errorf("%s=%q is taken", nodetest.SeedVariable, text)
		}
	}
}

// The line that repeats a seed runs the test that failed, whatever its name.
func TestReplayLine(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip(err)
	}
	for _, name := range []string{"TestA", "TestA/3_nodes_(fast)", "TestA/a+b/it's_[odd]", `TestA/50%_\d$`} {
		line := nodetest.ReplayLine(name+"/seed=17", 17)
		out, err := exec.Command("sh", "-c", `go() { echo "$QUORATE_SEED"; printf '%s' "$4"; }; `+line).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", line, err, out)
		}
		seed, pattern, _ := strings.Cut(string(out), "\n")
		runs := seed == "17"
		patterns, parts := strings.Split(pattern, "/"), strings.Split(name, "/")
		for i, part := range parts {
			re, err := regexp.Compile(patterns[min(i, len(patterns)-1)])
			runs = runs && err == nil && len(patterns) == len(parts) && re.MatchString(part)
		}
		if !runs {
			t.Errorf("%s does not run %s", line, name)
		}
	}
}

// The directories of a killed run are removed by the next run. Those in use stay.
func TestSweep(t *testing.T) {
	where := t.TempDir()
	var dirs []string
	for _, name := range []string{"quorate-virtual-left", "quorate-virtual-used", "quorate-virtual-new", "other"} {
		dir := filepath.Join(where, name)
		if err := os.MkdirAll(filepath.Join(dir, "member"), 0o700); err != nil {
			t.Fatal(err)
		}
		if name == "quorate-virtual-used" {
			lock, err := disk.LockDir(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer lock.Unlock()
		}
		if old := time.Now().Add(-2 * time.Hour); name != "quorate-virtual-new" {
			if err := os.Chtimes(dir, old, old); err != nil {
				t.Fatal(err)
			}
		}
		dirs = append(dirs, dir)
	}
	nodetest.Sweep(where)
	for i, dir := range dirs {
		if _, err := os.Stat(dir); (err == nil) != (i > 0) {
			t.Errorf("%s: %v", filepath.Base(dir), err)
		}
	}
}
