//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

func TestMain(m *testing.M) {
	testscript.Main(testenv.Parallel{M: m}, map[string]func(){"peer": main, "product": product, "mounted": mounted, "lingering": lingering})
}

// TestScripts runs testdata/*.txtar against the real main; a quick run executes most commands in process. UPDATE=1
// rewrites the golden output.
func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, params(testscript.Params{Dir: "testdata", UpdateScripts: os.Getenv("UPDATE") != ""}))
}

// params gives every script a short directory and our commands.
func params(p testscript.Params) testscript.Params {
	os.Unsetenv("PEER_SOCKET") // each script selects its own node
	p.RequireExplicitExec = true
	p.Condition = func(cond string) (bool, error) {
		switch cond {
		case "all": // marks a line that only a full run executes
			return testenv.All(), nil
		case "quick": // "[quick] skip" begins a long script
			return testenv.Quick(), nil
		}
		return false, fmt.Errorf("there is no condition %s", cond)
	}
	p.Setup = func(e *testscript.Env) error {
		// $Q is a short directory: a socket's path has at most 107 bytes.
		dir, err := os.MkdirTemp("", "q")
		if err != nil {
			return err
		}
		e.Defer(func() { os.RemoveAll(dir) })
		e.Setenv("Q", dir)
		e.Setenv("TMPDIR", filepath.Join(dir, "tmp"))
		e.Setenv("PEER_SOCKET", "")
		recorded, _ := filepath.Abs("../../embed/tenant/testdata/etcd-3.5.tar.gz")
		e.Setenv("ETCD_DATA", recorded)
		return os.Mkdir(filepath.Join(dir, "tmp"), 0o700)
	}
	p.Cmds = map[string]func(*testscript.TestScript, bool, []string){
		"exits":   exits,
		"waitfor": waitfor,
		"take":    take,
		"gone":    gone,
		"shows":   shows,
		"plan":    plan,
	}
	return p
}

const testTimeout = 90 * time.Second

// exits N COMMAND… runs the command, which must exit with code N.
func exits(ts *testscript.TestScript, neg bool, args []string) {
	want, err := strconv.Atoi(args[0])
	if err != nil || neg {
		ts.Fatalf("usage: exits CODE COMMAND [ARG…]")
	}
	output := call(ts, args[1:])
	output.record(ts)
	if output.code != want {
		ts.Fatalf("%q exited with %d, want %d", args[1:], output.code, want)
	}
}

// shows REGEXP COMMAND… repeats the command until its output matches. Later stdout assertions see that output.
func shows(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 2 || neg {
		ts.Fatalf("usage: shows REGEXP COMMAND [ARG…]")
	}
	re := regexp.MustCompile("(?m)" + args[0])
	for end := time.Now().Add(testTimeout); ; time.Sleep(100 * time.Millisecond) {
		output := call(ts, args[1:])
		if shown := output.code == 0 && re.MatchString(output.out); shown || time.Now().After(end) {
			output.record(ts)
			if !shown {
				ts.Fatalf("%q does not show %s after %v, and exited with %d", args[1:], args[0], testTimeout, output.code)
			}
			return
		}
	}
}

// plan DIR N writes the dev.json of an earlier dev --nodes N. Its ports stay reserved for the whole script.
func plan(ts *testscript.TestScript, neg bool, args []string) {
	n, err := strconv.Atoi(args[1])
	if err != nil || neg {
		ts.Fatalf("usage: plan DIR N")
	}
	var bases []int
	var join []string
	for range n {
		base, release, err := listen.ReservePorts(3)
		ts.Check(err)
		ts.Defer(release)
		bases, join = append(bases, base), append(join, loopAddr(base))
	}
	text, err := json.Marshal(map[string]any{"cluster": "dev", "secret": node.NewSecret(), "bases": bases, "join": join})
	ts.Check(err)
	ts.Check(os.MkdirAll(args[0], 0o700))
	ts.Check(os.WriteFile(filepath.Join(args[0], "dev.json"), text, 0o600))
}

// waitfor FILE REGEXP waits until the file has a match.
func waitfor(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 2 || neg {
		ts.Fatalf("usage: waitfor FILE REGEXP")
	}
	find(ts, args[0], args[1])
}

// take NAME FILE REGEXP waits likewise, and sets the variable to the match's
// group.
func take(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 3 || neg {
		ts.Fatalf("usage: take NAME FILE REGEXP")
	}
	ts.Setenv(args[0], find(ts, args[1], args[2])[1])
}

// gone FILE waits until all processes listed in the file have exited.
func gone(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 1 || neg {
		ts.Fatalf("usage: gone FILE")
	}
	left := strings.Fields(ts.ReadFile(args[0]))
	for end := time.Now().Add(testTimeout); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		left = slices.DeleteFunc(left, func(pid string) bool {
			out, err := exec.Command("ps", "-o", "stat=", "-p", pid).Output()
			return err != nil || strings.HasPrefix(string(out), "Z") // a zombie may never be reaped
		})
		if len(left) == 0 {
			return
		}
	}
	exec.Command("kill", append([]string{"-KILL"}, left...)...).Run()
	ts.Fatalf("the processes %v are still there after %v", left, testTimeout)
}

func find(ts *testscript.TestScript, file, expr string) []string {
	re := regexp.MustCompile("(?m)" + expr)
	var text []byte
	for end := time.Now().Add(testTimeout); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		text, _ = os.ReadFile(ts.MkAbs(file))
		if m := re.FindStringSubmatch(string(text)); m != nil {
			return m
		}
	}
	ts.Fatalf("%s has no match for %s after %v:\n%s", file, expr, testTimeout, text)
	return nil
}
