//go:build unix

package reexec

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// For any instruction, SIGKILL is sent by its deadline, SIGTERM once and not early, and no other signal.
func TestNextSignal(t *testing.T) {
	for _, term := range []time.Duration{0, 3, 7, 8} {
		for _, kill := range []time.Duration{0, 1, 7, 12} {
			termed, killed := false, false
			for now := time.Duration(1); now < 20; now++ {
				s, pause := nextSignal(instruction{term: term, kill: kill}, now, termed)
				due := kill != 0 && now >= kill
				if (s == syscall.SIGKILL) != due {
					t.Fatalf("term %d, kill %d: signal %v at %d", term, kill, s, now)
				}
				if s == syscall.SIGTERM && (termed || term == 0 || now < term) {
					t.Fatalf("term %d, kill %d: TERM at %d", term, kill, now)
				}
				if wait := now + pause; s == 0 && !termed && term > now && wait > term {
					t.Fatalf("term %d, kill %d: at %d it sleeps until %d", term, kill, now, wait)
				}
				if wait := now + pause; kill > now && wait > kill {
					t.Fatalf("term %d, kill %d: at %d it sleeps until %d", term, kill, now, wait)
				}
				termed, killed = termed || s != 0, killed || due
			}
			if _, pause := nextSignal(instruction{term: term, kill: kill}, time.Minute, true); pause < pollInterval {
				t.Errorf("term %d, kill %d: after a minute it still looks at all processes every %v", term, kill, pause)
			}
			if !termed && (term != 0 || kill != 0) {
				t.Errorf("term %d, kill %d: nothing happened", term, kill)
			}
		}
	}
}

// runWrapper starts a run under a watchdog, and then kills or suspends itself.
func runWrapper(how string) int {
	run, env := NewRun(os.Environ())
	w, err := Watch(run)
	if err != nil {
		panic(err)
	}
	cmd := exec.Command("sh", "-c", os.Getenv("SCRIPT"))
	cmd.Env, cmd.SysProcAttr = env, &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		panic(err)
	}
	for {
		if text, _ := os.ReadFile(os.Getenv("PIDS")); strings.Count(string(text), "\n") == 3 {
			break
		}
		time.Sleep(time.Millisecond)
	}
	switch how {
	case "killed":
		w.SetDeadlines(cmd.Process.Pid, time.Time{}, time.Time{})
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
	case "still":
		w.SetDeadlines(cmd.Process.Pid, time.Now().Add(100*time.Millisecond), time.Now().Add(600*time.Millisecond))
		syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	case "untold":
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	return 1
}

func TestMain(m *testing.M) {
	switch how := os.Getenv("WRAPPED"); how {
	case "":
	case "orders":
		os.Exit(sendInstructions())
	case "first":
		os.Exit(runAsPID1())
	default:
		os.Exit(runWrapper(how))
	}
	os.Exit(m.Run())
}

// The watchdog kills a run whose wrapper cannot: the command, its children and, on Linux, descendants in other groups
// or sessions. This holds even if the wrapper dies before it has reported the group.
func TestWatchdog(t *testing.T) {
	const (
		inGroup = `trap "" TERM; sh -c 'trap "" TERM; echo $$ >>$PIDS; while :; do sleep 0.1; done' & `
		strays  = `timeout 600 sh -c 'echo $$ >>$PIDS; while :; do sleep 0.1; done' & ` +
			`setsid sh -c 'trap "" TERM; echo $$ >>$PIDS; while :; do sleep 0.1; done' & wait`
		plain = inGroup + inGroup + `echo $$ >>$PIDS; wait`
	)
	for _, how := range []string{"killed", "still", "untold"} {
		for name, script := range map[string]string{"group": plain, "strays": inGroup + strays} {
			if !findsStrays && (how == "untold" || name == "strays") {
				continue
			}
			t.Run(how+"/"+name, func(t *testing.T) {
				t.Parallel()
				pids := filepath.Join(t.TempDir(), "pids")
				c := exec.Command(os.Args[0])
				c.Env = append(os.Environ(), "WRAPPED="+how, "PIDS="+pids, "SCRIPT="+script)
				if err := c.Start(); err != nil {
					t.Fatal(err)
				}
				defer func() { c.Process.Kill(); c.Wait() }()
				var all []string
				started := func() bool {
					text, _ := os.ReadFile(pids)
					all = strings.Fields(string(text))
					return len(all) >= 3
				}
				if !testenv.Poll(time.Minute, started) {
					t.Fatalf("only %q started", all)
				}
				for _, p := range all {
					pid, err := strconv.Atoi(p)
					if err != nil {
						t.Fatal(err)
					}
					if !testenv.Poll(time.Minute, func() bool { return !isAlive(pid) }) {
						syscall.Kill(pid, syscall.SIGKILL)
						t.Errorf("process %d is still running", pid)
					}
				}
			})
		}
	}
}

// A killed watchdog is replaced, and one that is stopped normally has sent no signal.
func TestWatchdogIsReplaced(t *testing.T) {
	run, env := NewRun(os.Environ())
	w, err := Watch(run)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sleep", "60")
	cmd.Env, cmd.SysProcAttr = env, &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { cmd.Process.Kill(); cmd.Wait() }()
	first := w.cmd.Process.Pid
	w.cmd.Process.Kill()
	for end := time.Now().Add(time.Minute); w.cmd == nil || w.cmd.Process.Pid == first; time.Sleep(10 * time.Millisecond) {
		w.SetDeadlines(cmd.Process.Pid, time.Time{}, time.Now().Add(time.Hour))
		if time.Now().After(end) {
			t.Fatal("the watchdog was not replaced")
		}
	}
	if w.Stop() {
		t.Error("it has sent signals")
	}
	if syscall.Kill(cmd.Process.Pid, 0) != nil {
		t.Error("the run has ended")
	}
}

// A watchdog that was stopped, as by a signal to all processes of a user, keeps no lock forever.
func TestWatchdogThatWasStopped(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	run, _ := NewRun(nil)
	w, err := Watch(run)
	if err != nil {
		t.Fatal(err)
	}
	p := w.cmd.Process
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	ended := make(chan bool)
	go func() { ended <- w.Stop() }()
	select {
	case signalled := <-ended:
		if signalled {
			t.Error("it has sent signals")
		}
	case <-time.After(time.Minute):
		t.Error("Stop did not return")
		p.Kill()
		<-ended
	}
}

// The marks of nested runs add up, so that the outer one finds all.
func TestNestedMarks(t *testing.T) {
	outer, env := NewRun([]string{"A=1"})
	inner, env := NewRun(env)
	if want := "QUORATE_RUN=" + outer.Mark + ":" + inner.Mark; env[len(env)-1] != want {
		t.Errorf("%q does not end with %s", env, want)
	}
}

// sendInstructions writes instructions and reads them back, until stdin is closed or one is missing.
func sendInstructions() int {
	in, out, err := os.Pipe()
	if err != nil {
		panic(err)
	}
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	fmt.Println()
	w := &Watchdog{cmd: new(exec.Cmd), pipe: out}
	for line := make([]byte, 100); ; {
		w.SetDeadlines(1, time.Time{}, time.Time{})
		syscall.Write(descriptor(out), []byte{0}) // so that the read never waits
		if n, _ := in.Read(line); n < 2 {
			return 1
		}
	}
}

// descriptor is File.Fd, but leaves the file non-blocking.
func descriptor(f *os.File) (n int) {
	raw, _ := f.SyscallConn()
	raw.Control(func(fd uintptr) { n = int(fd) })
	return n
}

// No instruction is lost, wherever the sender is paused.
func TestPausedProcessLosesNoInstruction(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := exec.Command(os.Args[0])
	c.Env = append(os.Environ(), "WRAPPED=orders")
	in, _ := c.StdinPipe()
	out, _ := c.StdoutPipe()
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	out.Read(make([]byte, 1))
	for range 500 {
		c.Process.Signal(syscall.SIGSTOP)
		time.Sleep(3 * time.Millisecond)
		c.Process.Signal(syscall.SIGCONT)
		time.Sleep(200 * time.Microsecond)
	}
	in.Close()
	if err := c.Wait(); err != nil {
		t.Errorf("an instruction was not sent: %v", err)
	}
}

// A watchdog that stops reading does not block the caller, which gets an error instead.
func TestUnresponsiveWatchdog(t *testing.T) {
	run, _ := NewRun(nil)
	w, err := Watch(run)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	w.restartsLeft = 0
	w.cmd.Process.Signal(syscall.SIGSTOP)
	for range 1 << 20 {
		if w.SetDeadlines(0, time.Time{}, time.Time{}) != nil {
			return
		}
	}
	t.Error("SetDeadlines never failed")
}
