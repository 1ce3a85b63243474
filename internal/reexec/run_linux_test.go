package reexec

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The command of a nested run gets SIGTERM only from its own wrapper, since many programs abort on a second one.
// SIGKILL goes to all processes.
func TestSignalsOfTheOuterRun(t *testing.T) {
	outer, env := NewRun(os.Environ())
	inner, both := NewRun(env)
	start := func(env []string) *exec.Cmd {
		cmd := exec.Command("sleep", "600")
		cmd.Env, cmd.SysProcAttr = env, &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	wrapper, command := start(env), start(both)
	for _, cmd := range []*exec.Cmd{wrapper, command} { // in the middle of exec it would miss the signal
		for _, known := outer.hasMark(new(scan), cmd.Process.Pid, false); !known; _, known = outer.hasMark(new(scan), cmd.Process.Pid, false) {
			time.Sleep(time.Millisecond)
		}
	}
	outer.Signal(syscall.SIGTERM)
	wrapper.Wait()
	if s := wrapper.ProcessState.Sys().(syscall.WaitStatus); s.Signal() != syscall.SIGTERM {
		t.Errorf("the inner wrapper ended by %v", s.Signal())
	}
	if inner.Exited() || outer.Exited() {
		t.Error("Exited = true while the command is running")
	}
	outer.Signal(syscall.SIGKILL)
	command.Wait()
	if s := command.ProcessState.Sys().(syscall.WaitStatus); s.Signal() != syscall.SIGKILL {
		t.Errorf("the inner command ended by %v", s.Signal())
	}
}

// A process belongs to its run also in the middle of exec, when it shows no environment.
func TestStrayThatChangesItsProgram(t *testing.T) {
	run, env := NewRun(append(os.Environ(), "LONG="+strings.Repeat("x", 20<<10)))
	const again = `exec sh -c "$0" "$0"`
	cmd := exec.Command("sh", "-c", again, again)
	cmd.Env, cmd.SysProcAttr = env, &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	for range 100 {
		if run.Exited() {
			t.Fatal("Exited = true while the process is running")
		}
		time.Sleep(50 * time.Microsecond) // on one processor, the shell continues only now
	}
}

// Without free descriptors, other processes cannot be listed. That must not count as an exit, which releases the lock.
func TestStrayWithoutDescriptors(t *testing.T) {
	run, env := NewRun(os.Environ())
	cmd := exec.Command("sleep", "600")
	cmd.Env = env
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	if run.Exited() {
		t.Error("Exited = true while the process is running")
	}
}
