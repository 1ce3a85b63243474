//go:build unix

package lockexec

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/reexec"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// The test binary is also the command under the lock. LOCKEXEC_CHILD selects its behaviour, and it records events in
// LOCKEXEC_NOTES.
func TestMain(m *testing.M) {
	if mode := os.Getenv("LOCKEXEC_CHILD"); mode != "" {
		os.Exit(child(mode))
	}
	testenv.Main(testenv.Parallel{M: m})
}

func child(mode string) int {
	record := func(what string) {
		f, err := os.OpenFile(os.Getenv("LOCKEXEC_NOTES"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			panic(err)
		}
		defer f.Close()
		fmt.Fprintf(f, "%s %d %d\n", what, time.Now().UnixNano(), os.Getpid())
	}
	term := make(chan os.Signal, 8)
	signal.Notify(term, syscall.SIGTERM, syscall.SIGUSR1)
	switch {
	case mode == "grandchild":
		c := exec.Command(os.Args[0])
		c.Env = append(os.Environ(), "LOCKEXEC_CHILD=stubborn")
		if err := c.Start(); err != nil {
			panic(err)
		}
		return 3 // the child outlives this process
	case mode == "stubborn":
		record("started")
		for s := range term {
			record(s.String())
		}
	case mode == "stopped":
		record("started")
		syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		<-term
		record("terminated")
		return 9
	case mode == "obedient":
		record("started")
		record((<-term).String())
		return 7
	case mode == "env":
		record(os.Getenv("PEER_LOCK_KEY") + "=" + os.Getenv("PEER_FENCE"))
	}
	code, _ := strconv.Atoi(strings.TrimPrefix(mode, "exit "))
	return code
}

// fakeLock is a lock whose deadline the test controls.
type fakeLock struct {
	mu       sync.Mutex
	ttl      time.Duration
	deadline time.Time
	err      error
	lost     chan struct{}
	released time.Time
	alive    bool // a process was still running at the release
	pid      func() int
}

func newFakeLock(ttl time.Duration) *fakeLock {
	return &fakeLock{ttl: ttl, deadline: time.Now().Add(time.Hour), lost: make(chan struct{})}
}

func (f *fakeLock) Key() string                { return "/quorate/v1/lock/x/1.1" }
func (f *fakeLock) Fence() int64               { return 42 }
func (f *fakeLock) TTL() time.Duration         { return f.ttl }
func (f *fakeLock) Lost() <-chan struct{}      { return f.lost }
func (f *fakeLock) MarkInUse() (func(), error) { return func() {}, nil }
func (f *fakeLock) Deadline() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.deadline
}
func (f *fakeLock) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}
func (f *fakeLock) Release(context.Context) error {
	f.released = time.Now()
	if f.pid != nil {
		run := reexec.Run{Group: f.pid()}
		f.alive = !run.Exited()
	}
	return f.Err()
}
func (f *fakeLock) lose(deadline time.Time) {
	f.mu.Lock()
	f.deadline, f.err = deadline, recipes.ErrLost
	f.mu.Unlock()
	close(f.lost)
}

// selfCommand returns the test binary as a command, and a function that reads the events that it recorded.
func selfCommand(t *testing.T, mode string) (*exec.Cmd, func() map[string]time.Time) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notes")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "LOCKEXEC_CHILD="+mode, "LOCKEXEC_NOTES="+path)
	cmd.Stderr = os.Stderr
	return cmd, func() map[string]time.Time {
		b, _ := os.ReadFile(path)
		m := map[string]time.Time{}
		for line := range strings.Lines(string(b)) {
			f := strings.Fields(line)
			n, _ := strconv.ParseInt(f[1], 10, 64)
			m[f[0]] = time.Unix(0, n)
		}
		return m
	}
}

func await(t *testing.T, notes func() map[string]time.Time, what string) {
	t.Helper()
	if !testenv.Poll(time.Minute, func() bool { _, ok := notes()[what]; return ok }) {
		t.Errorf("the command never noted %q", what)
	}
}

func TestExitCodes(t *testing.T) {
	for mode, want := range map[string]int{"exit 0": 0, "exit 5": 5, "exit 200": 200} {
		cmd, _ := selfCommand(t, mode)
		f := newFakeLock(10 * time.Second)
		if got, err := run(t.Context(), f, cmd); got != want || err != nil {
			t.Errorf("%s: exit %d, %v", mode, got, err)
		}
		if f.released.IsZero() {
			t.Errorf("%s: not released", mode)
		}
	}
	f := newFakeLock(10 * time.Second)
	got, err := run(t.Context(), f, exec.Command("/nowhere/at/all"))
	if got != -1 || !errors.Is(err, os.ErrNotExist) || f.released.IsZero() {
		t.Errorf("no such command: exit %d, %v, released %v", got, err, f.released)
	}
	f = newFakeLock(10 * time.Second)
	f.lose(time.Now())
	cmd, notes := selfCommand(t, "env")
	if got, err := run(t.Context(), f, cmd); got != -1 || !errors.Is(err, recipes.ErrLost) || len(notes()) != 0 {
		t.Errorf("lost before the start: exit %d, %v, %v", got, err, notes())
	}
}

func TestEnvironment(t *testing.T) {
	cmd, notes := selfCommand(t, "env")
	if got, err := run(t.Context(), newFakeLock(10*time.Second), cmd); got != 0 || err != nil {
		t.Fatal(got, err)
	}
	if _, ok := notes()["/quorate/v1/lock/x/1.1=42"]; !ok {
		t.Fatal(notes())
	}
}

// With an unconfirmed lock, TERM comes one grace period before the deadline, KILL by the deadline, and the release
// after the last process of the group has exited.
func TestUnconfirmedLock(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"stubborn", "grandchild"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			const ttl, grace = 40 * time.Second, 10 * time.Second // long, for busy machines
			cmd, notes := selfCommand(t, mode)
			f := newFakeLock(ttl)
			f.pid = func() int { return cmd.Process.Pid }
			var deadline, passed time.Time // passed is when the deadline was over: the clock jumps
			go func() {
				await(t, notes, "started")
				f.mu.Lock()
				deadline = time.Now().Add(grace + time.Second) // the last quorum check arrives
				f.deadline = deadline
				f.mu.Unlock()
				await(t, notes, "terminated")
				f.mu.Lock()
				passed = time.Now()
				f.deadline = passed
				f.mu.Unlock()
			}()
			exit, err := run(t.Context(), f, cmd, Options{Grace: time.Hour})
			over := time.Now()
			if want := map[string]int{"stubborn": 128 + 9, "grandchild": 3}[mode]; exit != want || !errors.Is(err, recipes.ErrLost) {
				t.Errorf("exit %d, %v", exit, err)
			}
			termed := notes()["terminated"]
			if before := deadline.Sub(termed); before > grace || before < grace/2 {
				t.Errorf("TERM arrived %v before the deadline, want %v", before, grace)
			}
			// The lease can expire a tenth of the TTL after the deadline.
			if over.After(passed.Add(ttl / 10)) {
				t.Errorf("ended %v after the deadline", over.Sub(passed))
			}
			if over.Before(passed) {
				t.Error("killed before the deadline")
			}
			if f.alive {
				t.Error("released while the group lived")
			}
		})
	}
}

// If Lost fires suddenly, there is no grace period.
func TestLostAtOnce(t *testing.T) {
	cmd, notes := selfCommand(t, "stubborn")
	f := newFakeLock(time.Minute)
	lostAt := make(chan time.Time, 1)
	go func() {
		await(t, notes, "started")
		lostAt <- time.Now()
		f.lose(time.Now())
	}()
	exit, err := run(t.Context(), f, cmd)
	if exit != 137 || !errors.Is(err, recipes.ErrLost) {
		t.Errorf("exit %d, %v", exit, err)
	}
	if d := time.Since(<-lostAt); d > 5*time.Second { // TERM would be given fifteen
		t.Errorf("ended %v after the loss", d)
	}
}

func TestCancelled(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		how   string
		grace time.Duration // which only the stubborn one uses up
		exit  int
	}{{"obedient", time.Minute, 7}, {"stubborn", 3 * time.Second, 137}, {"stopped", time.Minute, 9}} {
		t.Run(tc.how, func(t *testing.T) {
			t.Parallel()
			cmd, notes := selfCommand(t, tc.how)
			f := newFakeLock(4 * time.Minute)
			ctx, cancel := context.WithCancel(t.Context())
			go func() { await(t, notes, "started"); cancel() }()
			exit, err := run(ctx, f, cmd, Options{Grace: tc.grace})
			if exit != tc.exit || !errors.Is(err, context.Canceled) {
				t.Errorf("exit %d, %v", exit, err)
			}
			if _, ok := notes()["terminated"]; !ok || f.released.IsZero() {
				t.Errorf("notes %v, released %v", notes(), f.released)
			}
		})
	}
}

// A command that obeys TERM exits before the lock is lost, and is distinguished from one that exited by itself.
func TestUnconfirmedLockGracefulExit(t *testing.T) {
	t.Parallel()
	cmd, notes := selfCommand(t, "obedient")
	f := newFakeLock(4 * time.Minute)
	go func() {
		await(t, notes, "started")
		f.mu.Lock()
		f.deadline = time.Now().Add(time.Minute) // which is the grace
		f.mu.Unlock()
	}()
	exit, err := run(t.Context(), f, cmd)
	if exit != 7 || !errors.Is(err, recipes.ErrLost) || f.Err() != nil || f.released.IsZero() {
		t.Errorf("exit %d, %v", exit, err)
	}
}

func TestSignalsAreForwarded(t *testing.T) {
	cmd, notes := selfCommand(t, "obedient")
	signals := make(chan os.Signal, 1)
	go func() { await(t, notes, "started"); signals <- syscall.SIGUSR1; close(signals) }()
	exit, err := run(t.Context(), newFakeLock(40*time.Second), cmd, Options{Signals: signals})
	if exit != 7 || err != nil {
		t.Errorf("exit %d, %v", exit, err)
	}
}

// With a hung disk the lock has no confirmed deadline. The command could outlive it, so it is not started.
func TestNoDeadline(t *testing.T) {
	f := newFakeLock(10 * time.Second)
	f.deadline = time.Now()
	cmd, notes := selfCommand(t, "env")
	if got, err := run(t.Context(), f, cmd); got != -1 || !errors.Is(err, recipes.ErrLost) || len(notes()) != 0 {
		t.Errorf("without a deadline: exit %d, %v, %v", got, err, notes())
	}
	if f.released.IsZero() {
		t.Error("the lock was not released")
	}
}
