//go:build unix

package lockexec

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/reexec"
	"github.com/quorate/quorate/recipes"
)

// Options are options for Run. The zero value is ready to use.
type Options struct {
	// Grace is the time between TERM and KILL. If zero, or more than a quarter of the lock's TTL, it is that quarter:
	// with a longer one, a command would end although its lock only waits for its next renewal.
	Grace time.Duration

	// StopGrace is the time between TERM and KILL if ctx ends while the lock is safe. If zero, Grace.
	StopGrace time.Duration

	// Signals are passed on to the process group.
	Signals <-chan os.Signal

	// Unwatched, if not nil, is told why there is no watchdog: then some of what cmd starts goes on
	// if this process is killed. It is called once at most, also if the watchdog is lost while cmd runs.
	Unwatched func(error)

	background bool // what outlives the command is left alone
}

const (
	releaseTimeout  = 5 * time.Second
	pipeWaitDelay   = 5 * time.Second       // how long to wait for pipes that processes outside the group keep open
	minPollInterval = 20 * time.Millisecond // how often to look for the rest of the group at first, after the command itself has ended
)

// lease is what a command runs under. Its deadline moves on.
type lease interface {
	Deadline() time.Time
	Lost() <-chan struct{}
	Err() error
}

// lock is the part of *recipes.Held that Run needs.
type lock interface {
	lease
	Key() string
	Fence() int64
	TTL() time.Duration
	Busy() (done func(), err error)
	Release(context.Context) error
}

// Run starts cmd in a process group of its own, waits until the whole group has ended, and then
// releases h. It adds PEER_LOCK_KEY and PEER_FENCE (decimal) to the environment of cmd, and a mark by
// which its processes are found. While it runs, another Run with h is refused.
//
// If the lock is in doubt, or if ctx ends, Run ends the group by TERM and then KILL, before the
// lease can expire, and on Linux what left the group too. It also waits for processes of the group
// that outlive cmd, since they work under the lock too. Make cmd by exec.Command, not by exec.CommandContext: package exec kills
// that one as soon as its context ends, and it has no time to tidy up.
//
// exit is the exit code of cmd, 128+n if signal n ended it, and -1 if it did not start. err is
// nil if cmd ended by itself, with any exit code. It wraps
//
//   - recipes.ErrLost or recipes.ErrClosed, if the lock was lost before the group had
//     ended, or if Run ended the group because the lock was in doubt;
//   - recipes.ErrReleased, if h had been released already, for example by an earlier Run;
//   - the error of ctx, if that ended the group;
//   - whatever kept cmd from starting.
//
// If cmd.Stdout or cmd.Stderr is not an *os.File and cmd.WaitDelay is zero, Run sets WaitDelay
// to 5 s.
func Run(ctx context.Context, h *recipes.Held, cmd *exec.Cmd, opts ...Options) (exit int, err error) {
	return run(ctx, h, cmd, opts...)
}

func run(ctx context.Context, h lock, cmd *exec.Cmd, opts ...Options) (exit int, err error) {
	var o Options
	if len(opts) > 0 {
		o = opts[0]
	}
	done, err := h.Busy() // so Client.Close waits until the group has ended
	if err != nil {
		return -1, err
	}
	limit := releaseTimeout
	defer func() {
		rctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		if e := h.Release(rctx); e != nil && !errors.Is(err, recipes.ErrLost) {
			err = errors.Join(err, e)
		}
	}()
	defer done()
	if err := h.Err(); err != nil {
		return -1, err
	}
	if err := ctx.Err(); err != nil {
		return -1, fmt.Errorf("run %s: %w", cmd.Path, err)
	}
	addLockEnv(cmd, h)
	if maxGrace := h.TTL() / 4; o.Grace <= 0 || o.Grace > maxGrace {
		o.Grace = maxGrace
	}
	exit, unconfirmed, err := execute(ctx, h, cmd, o)
	if unconfirmed { // nobody answers, and the lease ends soon after the deadline
		limit = min(limit, max(0, time.Until(h.Deadline()))+h.TTL()/10)
	}
	return exit, err
}

// execute runs cmd under h. doubted says that the run was ended because h was in doubt.
func execute(ctx context.Context, h lease, cmd *exec.Cmd, o Options) (exit int, unconfirmed bool, err error) {
	// The first call of Deadline may wait for the disk. A command that runs already would
	// outlive its lock meanwhile.
	deadline := h.Deadline()
	if !time.Now().Before(deadline) {
		return -1, false, fmt.Errorf("run %s: no time is left: the lease has expired, or its deadline is unknown, because the disk does not respond or rejects writes: %w", cmd.Path, recipes.ErrLost)
	}
	g := group{grace: o.Grace, stopGrace: o.StopGrace, background: o.background, unwatched: o.Unwatched}
	g.Run, cmd.Env = reexec.NewRun(environment(cmd))
	setProcessGroup(cmd)
	g.watchdog, err = reexec.Watch(g.Run)
	if err != nil && o.Unwatched != nil {
		g.unwatched = nil
		o.Unwatched(err)
	}
	defer g.reporting.Wait()
	defer g.watchdog.Stop()
	// This process may be paused as soon as the command runs. The watchdog then finds it by its mark.
	g.updateWatchdog(runState{deadline: deadline})
	exited, err := start(cmd)
	if err != nil {
		return -1, false, fmt.Errorf("run %s: %w", cmd.Path, err)
	}
	g.Group = cmd.Process.Pid
	g.Session = g.Group
	if !cmd.SysProcAttr.Setsid {
		g.Session, _ = unix.Getsid(0)
	}
	waitErr := g.supervise(ctx, h, cmd, exited, o.Signals)
	if g.watchdog.Stop() { // while this process stood still
		g.unconfirmed = true
	}
	exit = exitCode(cmd.ProcessState)
	var exitErr *exec.ExitError
	switch {
	case h.Err() != nil:
		return exit, g.unconfirmed, h.Err()
	case g.unconfirmed: // in time, but by a signal of ours: its exit code says nothing
		return exit, true, fmt.Errorf("%s was terminated because its lease could not be confirmed: %w", cmd.Path, recipes.ErrLost)
	case ctx.Err() != nil && g.cancelled:
		return exit, false, fmt.Errorf("run %s: %w", cmd.Path, ctx.Err())
	case waitErr != nil && !errors.As(waitErr, &exitErr) && !errors.Is(waitErr, exec.ErrWaitDelay):
		return exit, false, fmt.Errorf("run %s: %w", cmd.Path, waitErr)
	}
	return exit, false, nil
}

func environment(cmd *exec.Cmd) []string {
	if cmd.Env == nil {
		return os.Environ()
	}
	return cmd.Env
}

func addLockEnv(cmd *exec.Cmd, h lock) {
	// Never append to the caller's own array: another command may use the same one.
	cmd.Env = slices.Concat(environment(cmd), []string{"PEER_LOCK_KEY=" + h.Key(), "PEER_FENCE=" + strconv.FormatInt(h.Fence(), 10)})
}

func setProcessGroup(cmd *exec.Cmd) {
	attr := syscall.SysProcAttr{} // never the caller's own: another command may use the same ones
	if cmd.SysProcAttr != nil {
		attr = *cmd.SysProcAttr
	}
	if !attr.Setsid { // a new session has a new group already
		attr.Setpgid, attr.Pgid = true, 0
	}
	dieWithParent(&attr)
	cmd.SysProcAttr = &attr
	if cmd.WaitDelay == 0 {
		cmd.WaitDelay = pipeWaitDelay
	}
}

// start starts cmd and waits for it, both on one locked operating system thread. Linux kills
// the command (see dieWithParent) when the thread that started it ends, and Go's threads come
// and go.
func start(cmd *exec.Cmd) (<-chan error, error) {
	started, exited := make(chan error, 1), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			exited <- cmd.Wait()
		}
	}()
	return exited, <-started
}

// group is the command and what it starts.
type group struct {
	reexec.Run
	watchdog    *reexec.Watchdog
	unwatched   func(error) // Options.Unwatched, until it has been called
	grace       time.Duration
	reporting   sync.WaitGroup // the call of unwatched
	stopGrace   time.Duration  // 0: grace
	background  bool           // what outlives the command is left alone
	cancelled   bool           // ctx ended before the group did
	unconfirmed bool           // the group was ended because its lease was in doubt
}

// supervise does what decide says until no process of the group is left. It returns the result of
// waiting for the command.
func (g *group) supervise(ctx context.Context, h lease, cmd *exec.Cmd, exited <-chan error, signals <-chan os.Signal) (err error) {
	var termSent, killSent time.Time
	lost := h.Lost()
	done := ctx.Done()
	pollInterval := minPollInterval
	for {
		if exited == nil && g.isFinished(!termSent.IsZero()) {
			return err
		}
		s := runState{now: time.Now(), deadline: h.Deadline(), grace: g.grace, lost: lost == nil, cancelled: g.cancelled, termSent: termSent}
		if !termSent.IsZero() && !g.unconfirmed && g.stopGrace > 0 {
			s.grace = g.stopGrace
		}
		act, wakeAt := decide(s)
		switch act {
		case term:
			termSent, g.unconfirmed = s.now, !s.cancelled
			g.Signal(syscall.SIGTERM)
			continue
		case kill:
			g.Signal(syscall.SIGKILL)
			if killSent.IsZero() {
				killSent = s.now
			}
			if s.now.Sub(killSent) > time.Second { // it hangs in the kernel, and each look at all processes costs time
				wakeAt = s.now.Add(wakeInterval)
			}
		}
		g.updateWatchdog(s)
		delay := min(time.Until(wakeAt), g.grace/4) // so the watchdog hears of a new deadline in time
		if exited == nil {
			delay = min(delay, pollInterval)
			pollInterval = min(pollInterval*5/4, wakeInterval)
		}
		if !termSent.IsZero() { // a stopped process cannot end, also one that stopped after TERM
			g.SignalGroup(syscall.SIGCONT)
			delay = min(delay, time.Second)
		}
		t := time.NewTimer(delay)
		select {
		case <-t.C:
		case err = <-exited:
			exited = nil
			if s := exitSignal(cmd.ProcessState); s == syscall.SIGINT || s == syscall.SIGQUIT { // from a terminal: other groups hear nothing of it
				g.SignalStrays(s)
			}
		case <-lost:
			lost = nil
		case <-done:
			done, g.cancelled = nil, true
		case sig, ok := <-signals:
			if n, is := sig.(syscall.Signal); ok && is {
				g.forwardSignal(n)
			}
			if !ok {
				signals = nil
			}
		}
		t.Stop()
	}
}

// updateWatchdog gives the watchdog the later steps of decide, in case this process is paused. Its TERM comes
// half a grace after ours, so that the command does not get two.
func (g *group) updateWatchdog(s runState) {
	var term time.Time
	if s.termSent.IsZero() {
		term = s.deadline.Add(-g.grace / 2)
	}
	if err := g.watchdog.Tell(g.Group, term, s.deadline); err != nil {
		g.reportUnwatched(err)
	}
}

// reportUnwatched tells the caller once that there is no watchdog. The caller's function may block, as a write to a full
// pipe does. So it runs apart from the loop that ends the command in time.
func (g *group) reportUnwatched(err error) {
	if unwatched := g.unwatched; unwatched != nil {
		g.unwatched = nil
		g.reporting.Go(func() { unwatched(err) })
	}
}

// forwardSignal forwards a signal from the caller. A signal that ends the command also goes to its other
// processes. The command gets it first: a shell whose step ends before it hears of the signal
// begins the next step.
func (g *group) forwardSignal(s syscall.Signal) {
	g.SignalGroup(s)
	switch s {
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT:
		g.SignalStrays(s)
	}
}

// isFinished reports whether the run is over, after the end of the command itself. What has a session of its
// own may go on then, as a daemon does. But if the run had to be ended, all of it has to.
func (g *group) isFinished(forced bool) bool {
	if forced {
		return g.Over()
	}
	return g.background || g.SessionOver()
}

func exitCode(st *os.ProcessState) int {
	if st == nil {
		return -1
	}
	if s := exitSignal(st); s != 0 {
		return 128 + int(s)
	}
	return st.ExitCode()
}

// exitSignal returns the signal that ended the process, or 0.
func exitSignal(st *os.ProcessState) syscall.Signal {
	if ws, ok := st.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		return ws.Signal()
	}
	return 0
}
