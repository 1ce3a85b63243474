package mutant

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// A mutant is an entry that a test must notice.
type mutant struct {
	Entry
	List    string // the file in which it stands, from the module's root
	Package string // as the go command takes it, from the module's root
	Test    string // the test's name, subtests after slashes
}

// verdict of one mutant. Only red is good; unrun says nothing.
type verdict string

const (
	red    verdict = "red"    // the test noticed
	green  verdict = "GREEN"  // it did not: the promise is not held by that test
	broken verdict = "BROKEN" // the entry proves nothing: it does not apply, does not compile, or its test fails anyway
	unrun  verdict = "unrun"  // the time was over
)

type outcome struct {
	mutant  mutant
	verdict verdict
	why     string
	took    time.Duration
	shared  bool // it needed no build of its own
}

// runner makes changes to the module in root and runs its tests, all through
// overlays: no file of the module is written.
type runner struct {
	root  string        // the module's root
	tmp   string        // for overlays and test binaries
	limit time.Duration // of one test run

	progress   *log.Logger // may be nil
	simulation Simulation  // may be nil
}

func (r runner) goCommand(ctx context.Context, args ...string) (output string, err error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = r.root
	cmd.Env = append(os.Environ(), "GOWORK=off")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// build compiles the tests of pkg with the overlay ("" = the source as it is).
func (r runner) build(ctx context.Context, pkg, overlay, bin string) error {
	if r.simulation != nil {
		changed, err := readOverlay(overlay)
		if err != nil {
			return err
		}
		return r.simulation.Build(ctx, pkg, changed, bin)
	}
	// Without debug information, since linking is most of the time.
	args := []string{"test", "-c", "-tags=full", "-vet=off", "-ldflags=-s -w", "-o", bin}
	if overlay != "" {
		args = append(args, "-overlay", overlay)
	}
	if out, err := r.goCommand(ctx, append(args, pkg)...); err != nil {
		return fmt.Errorf("build the tests of %s: %w\n%s", pkg, err, tail(out))
	}
	if _, err := os.Stat(bin); err != nil {
		return fmt.Errorf("%s has no tests: %w", pkg, err)
	}
	return nil
}

// run runs one test of a built binary, for limit at most: a test that takes
// longer is red. passed is the binary's verdict; an error
// says that the test never started, so that there is no verdict.
func (r runner) run(ctx context.Context, m mutant, bin string, limit time.Duration) (passed bool, output string, err error) {
	pattern := "^" + strings.ReplaceAll(m.Test, "/", "$/^") + "$"
	if r.simulation != nil {
		passed, output, err = r.simulation.Run(ctx, m.Package, bin, pattern)
	} else {
		passed, output, err = r.runInRealTime(ctx, m, bin, pattern, limit)
	}
	switch {
	case err != nil:
		return false, "", err
	case !strings.Contains(output, "=== RUN   "+m.Test+"\n"):
		return false, "", fmt.Errorf("%s has no test %s", m.Package, m.Test)
	case strings.Contains(output, "--- SKIP: "+m.Test+" "):
		return false, "", fmt.Errorf("%s was skipped", m.Test)
	}
	return passed, output, nil
}

func (r runner) runInRealTime(ctx context.Context, m mutant, bin, pattern string, limit time.Duration) (passed bool, output string, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit+10*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, "-test.v", "-test.count=1", "-test.failfast", "-test.run", pattern, "-test.timeout", limit.String())
	// The go command runs a package's tests in its directory; they read testdata.
	cmd.Dir = filepath.Join(r.root, filepath.FromSlash(m.Package))
	cmd.Env = append(os.Environ(), "QUORATE_TESTS=all") // the case that notices may be one that a quick run leaves out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return killGroup(cmd) }
	cmd.WaitDelay = 5 * time.Second // children of a killed test hold its pipes
	out, err := cmd.CombinedOutput()
	killGroup(cmd) // a test that died leaves the processes it had started
	if _, ok := errors.AsType[*exec.ExitError](err); err != nil && !ok && ctx.Err() == nil {
		return false, "", fmt.Errorf("run %s: %w", m.Test, err)
	}
	return err == nil, string(out), nil
}

func killGroup(cmd *exec.Cmd) error {
	if cmd.Process == nil {
		return nil
	}
	return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
}

// sound tells whether the mutant's test passes on the source as it is, and how
// long it takes. bin is built once a package.
func (r runner) sound(ctx context.Context, m mutant, bin string) (time.Duration, error) {
	start := time.Now()
	passed, out, err := r.run(ctx, m, bin, r.limit)
	if err != nil {
		return 0, err
	}
	if !passed {
		return 0, fmt.Errorf("%s fails without the mutant too:\n%s", m.Test, tail(out))
	}
	return time.Since(start), nil
}

// buildAlone builds the mutant's test with this one change.
func (r runner) buildAlone(ctx context.Context, m mutant, bin string) error {
	overlay, err := m.Overlay(r.root, r.tmp)
	if err != nil {
		return err
	}
	return r.build(ctx, m.Package, overlay, bin)
}

// try runs the mutant's test in the binary that build writes. usual is how long that takes without
// the mutant: a change that makes its test hang need not be waited for longer
// than several times that.
func (r runner) try(ctx context.Context, m mutant, usual time.Duration, build func(bin string) error) outcome {
	start := time.Now()
	o := outcome{mutant: m, verdict: broken}
	bin := filepath.Join(r.tmp, m.Name+".test")
	defer os.Remove(bin) // a binary with an etcd server in it has 60 MB
	if err := build(bin); err != nil {
		o.why = err.Error()
		return o
	}
	passed, _, err := r.run(ctx, m, bin, min(r.limit, 5*time.Second+5*usual))
	switch {
	case err != nil:
		o.why = err.Error()
	case ctx.Err() != nil:
		o.why = ctx.Err().Error()
	case passed:
		o.verdict, o.why = green, m.Test+" passes although the change breaks the promise"
	default:
		o.verdict = red
	}
	o.took = time.Since(start)
	return o
}

// tail keeps the last lines of a long output.
func tail(s string) string {
	lines := strings.Split(strings.TrimRight(s, "\n"), "\n")
	if len(lines) > 15 {
		lines = append([]string{"…"}, lines[len(lines)-15:]...)
	}
	return strings.Join(lines, "\n")
}
