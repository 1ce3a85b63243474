//go:build unix

package reexec

import (
	"bufio"
	"fmt"
	"io"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// An instruction is one line of input to a [Watchdog] process.
type instruction struct {
	run        Run
	term, kill time.Duration // on the shared clock; 0 is never
}

const (
	stopLine      = "over\n" // instead of an instruction: nothing is left to watch
	exitSignalled = 3        // exit code of a watchdog that has sent signals
	pollInterval  = 500 * time.Millisecond
	killInterval  = 20 * time.Millisecond
)

func (o instruction) String() string {
	return fmt.Sprintf("%d %d %d %s\n", o.run.Group, o.term, o.kill, o.run.Mark)
}

// toSharedClock converts a time to the clock that all processes share.
func toSharedClock(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return now() + time.Until(t)
}

func now() time.Duration {
	var ts unix.Timespec
	unix.ClockGettime(sharedClock, &ts)
	return time.Duration(ts.Nano())
}

// nextSignal returns the signal that is due, or 0, and the time until the next one is due.
func nextSignal(o instruction, now time.Duration, termed bool) (syscall.Signal, time.Duration) {
	next := now + pollInterval
	if o.kill != 0 {
		next = min(next, o.kill)
	}
	switch {
	case o.kill != 0 && now >= o.kill:
		return syscall.SIGKILL, killPause(now - o.kill)
	case termed || o.term == 0:
		return 0, next - now
	case now >= o.term:
		return syscall.SIGTERM, 0
	}
	return 0, min(next, o.term) - now
}

// killPause returns the pause before the next KILL, given how long the killing has lasted. A
// process that survives a second hangs in the kernel or belongs to another user. That may last for
// hours, and each scan of all processes costs time.
func killPause(since time.Duration) time.Duration {
	if since > time.Second {
		return pollInterval
	}
	return killInterval
}

// runWatchdog is the main function of a [Watchdog] process. It returns the exit code.
func runWatchdog(in io.Reader) int {
	// systemd signals all processes of a unit together, but this one must outlive the run.
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	instructions := make(chan instruction)
	done := make(chan bool, 1)
	go func() {
		defer close(instructions)
		for r := bufio.NewReader(in); ; {
			var o instruction
			line, err := r.ReadString('\n')
			if line == stopLine || err != nil {
				done <- line == stopLine
				return
			}
			fmt.Sscan(line, &o.run.Group, &o.term, &o.kill, &o.run.Mark)
			instructions <- o
		}
	}()
	code, termed := 0, false
	var o instruction
	for {
		s, pause := nextSignal(o, now(), termed)
		switch {
		case s != 0 && o.run.Exited(): // and the paused parent has not noticed
			pause = pollInterval
		case s != 0:
			o.run.Signal(s)
			termed, code = true, exitSignalled
		}
		select {
		case next, ok := <-instructions:
			if ok {
				o = next
				continue
			}
			if <-done {
				return code
			}
			for began := now(); !o.run.Exited(); time.Sleep(killPause(now() - began)) {
				o.run.Signal(syscall.SIGKILL)
			}
			return exitSignalled
		case <-time.After(pause):
		}
	}
}
