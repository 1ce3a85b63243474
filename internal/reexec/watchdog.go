//go:build unix

package reexec

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A Watchdog is a process that terminates a [Run] if this process is killed, or paused beyond the deadline. It is not
// safe for concurrent use.
type Watchdog struct {
	run          Run
	cmd          *exec.Cmd // nil if there is none
	pipe         *os.File
	started      time.Time
	restartsLeft int
	err          error // why no watchdog is running
	signalled    bool  // a watchdog has sent signals
}

// exitTimeout bounds the wait for a watchdog to exit. A suspended one never does, and would keep the lock held.
const exitTimeout = 5 * time.Second

// Watch starts the watchdog of a run. That may happen before the run has any process.
func Watch(r Run) (*Watchdog, error) {
	w := &Watchdog{run: r, restartsLeft: 10}
	w.err = w.start()
	return w, w.err
}

func (w *Watchdog) start() error {
	w.started = time.Now()
	cmd, err := selfCommand(watchdogName)
	if err != nil {
		return err
	}
	in, out, err := os.Pipe()
	if err != nil {
		return err
	}
	defer in.Close()
	// In a session of its own the watchdog gets no signals from the terminal. It has no mark, so the end of an
	// enclosing run does not kill it. It ends the inner run then.
	cmd.Stdin, cmd.SysProcAttr = in, &syscall.SysProcAttr{Setsid: true}
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, markVariable+"=") })
	if err := cmd.Start(); err != nil {
		out.Close()
		return err
	}
	w.cmd, w.pipe = cmd, out
	return w.send(instruction{run: w.run}.String()) // the mark, in case this process dies before it knows the group
}

// SetDeadlines tells the watchdog when to send SIGTERM and SIGKILL; the zero time means never. If this process exits,
// the run is killed immediately.
//
// An unresponsive watchdog is replaced, at most once a second. After an error, no watchdog has the deadlines.
func (w *Watchdog) SetDeadlines(group int, term, kill time.Time) error {
	w.run.Group = group
	line := instruction{w.run, toSharedClock(term), toSharedClock(kill)}.String()
	if w.cmd != nil {
		w.err = w.send(line)
	}
	mayReplace := w.restartsLeft > 0 && time.Since(w.started) > time.Second
	if w.cmd == nil && mayReplace {
		w.restartsLeft--
		w.err = w.start()
		if w.err == nil {
			w.err = w.send(line)
		}
	}
	return w.err
}

// send gives the watchdog a line. If that fails, somebody has killed or stopped the watchdog, and send ends it.
//
// The write has no time limit, which a pause of this process could use up. It needs none: the pipe does not block,
// and takes a short line whole or not at all.
func (w *Watchdog) send(line string) error {
	var writeErr error
	pipe, err := w.pipe.SyscallConn()
	if err == nil {
		err = pipe.Control(func(fd uintptr) { _, writeErr = syscall.Write(int(fd), []byte(line)) })
	}
	if err := cmp.Or(err, writeErr); err != nil {
		w.cmd.Process.Kill() // first, since a watchdog whose pipe is closed kills the run
		w.wait()
		return fmt.Errorf("the watchdog was killed or stopped, and accepts no commands: %w", err)
	}
	return nil
}

// Stop stops the watchdog after the run has exited, and reports whether it had sent signals.
func (w *Watchdog) Stop() (signalled bool) {
	if w.cmd != nil && w.send(stopLine) == nil {
		w.wait()
	}
	return w.signalled
}

func (w *Watchdog) wait() {
	w.pipe.Close()
	p := w.cmd.Process
	stuck := time.AfterFunc(exitTimeout, func() { p.Kill() })
	w.cmd.Wait()
	stuck.Stop()
	w.signalled = w.signalled || w.cmd.ProcessState.ExitCode() == exitSignalled
	w.cmd = nil
}
