//go:build unix

package reexec

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A Watchdog is a process that ends a [Run] when this process cannot: because it was killed, or is
// paused beyond the deadline. Its methods are for one goroutine.
type Watchdog struct {
	run     Run
	cmd     *exec.Cmd // nil if there is none
	orders  *os.File
	started time.Time
	again   int  // how often it may still be replaced
	acted   bool // one of them has sent signals
}

// endMost is how long a watchdog may take to end. One that somebody has stopped never ends, and the lock
// waits for it.
const endMost = 5 * time.Second

// Watch starts the watchdog of a run. That may happen before the run has any process.
func Watch(r Run) (*Watchdog, error) {
	w := &Watchdog{run: r, again: 10}
	return w, w.start()
}

func (w *Watchdog) start() error {
	w.started = time.Now()
	cmd, err := again(watchdogName)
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
	w.cmd, w.orders = cmd, out
	io.WriteString(out, order{run: w.run}.String()) // the mark, in case this process dies before it knows the group
	return nil
}

// Tell says what the watchdog must do if no further order comes: TERM at the time term, and KILL at
// the time kill. The zero time stands for never. If this process ends, the run is killed at once.
func (w *Watchdog) Tell(group int, term, kill time.Time) {
	if w.cmd == nil && w.again > 0 && time.Since(w.started) > time.Second {
		w.again--
		w.start()
	}
	w.run.Group = group
	if w.cmd == nil {
		return
	}
	w.orders.SetWriteDeadline(time.Now().Add(time.Millisecond)) // a stopped watchdog reads nothing
	if _, err := io.WriteString(w.orders, order{w.run, instant(term), instant(kill)}.String()); errors.Is(err, syscall.EPIPE) {
		w.end() // somebody has killed it
	}
}

// Stop ends the watchdog when the run is over, and tells whether it had sent signals.
func (w *Watchdog) Stop() (acted bool) {
	if w.cmd != nil {
		w.orders.SetWriteDeadline(time.Now().Add(time.Second))
		if _, err := io.WriteString(w.orders, over); err != nil {
			w.cmd.Process.Kill()
		}
		w.end()
	}
	return w.acted
}

func (w *Watchdog) end() {
	w.orders.Close()
	p := w.cmd.Process
	stuck := time.AfterFunc(endMost, func() { p.Kill() })
	w.cmd.Wait()
	stuck.Stop()
	w.acted = w.acted || w.cmd.ProcessState.ExitCode() == codeActed
	w.cmd = nil
}
