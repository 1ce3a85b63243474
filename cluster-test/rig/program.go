package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/quorate/quorate/cluster-test/slowsync"
)

// A Launch says how a program is started. It gets a process group of its own. From the caller's
// environment it gets only the paths of programs and temporary files.
type Launch struct {
	Args   []string
	Log    string // the file to which its standard error is added
	Mute   bool   // it gives no answers: its standard output goes to Log too
	Hidden bool   // it has an empty network of its own, which takes no root where user namespaces work

	Disk *slowsync.Disk // answers its syncs; nil: the machine's disk does

	guarded bool // Args are peer guard, and process.under must follow
}

// A Program is a process of the run beside the nodes of a [Cluster]. It ends with the site, if
// not before. The zero Program was never started.
type Program struct{ *process }

// Launch starts a program.
func (s *Site) Launch(l Launch) (Program, error) {
	p, err := s.spawn(l)
	return Program{p}, err
}

// Start starts args, with what it says on standard error at the end of the file log.
func (s *Site) Start(log string, args ...string) (Program, error) {
	return s.Launch(Launch{Args: args, Log: log})
}

// Say writes to its standard input.
func (p Program) Say(text string) error {
	_, err := io.WriteString(p.stdin, text)
	return err
}

// Send writes v to its standard input, as one line of JSON.
func (p Program) Send(v any) error { return p.send(v) }

// Next waits for the next line of its standard output.
func (p Program) Next(ctx context.Context) (string, error) { return p.line(ctx) }

// Expect waits for the next line of its standard output, which must be want.
func (p Program) Expect(ctx context.Context, want string) error { return p.expect(ctx, want) }

// Stop asks the program to end, as systemd does, and waits until it has. It also closes the
// program's standard input.
func (p Program) Stop(ctx context.Context, signal syscall.Signal) error {
	if signal != 0 {
		if err := p.cmd.Process.Signal(signal); err != nil {
			return p.explain(err)
		}
	}
	return p.end(ctx)
}

// Wait waits until the program has ended by itself. An error says that it did not, or failed.
func (p Program) Wait(ctx context.Context) error {
	select {
	case <-p.done:
		return p.failure()
	case <-ctx.Done():
		return p.explain(fmt.Errorf("it does not end: %w", context.Cause(ctx)))
	}
}

// Kill ends the program as a crash does. An error says that it was gone before.
func (p Program) Kill() error {
	if !p.kill() {
		return p.explain(errors.New("the process ended by itself"))
	}
	return nil
}

// Signal reaches the program and its process group, if it runs.
func (p Program) Signal(s syscall.Signal) {
	if p.Runs() {
		syscall.Kill(-p.Pid(), s)
	}
}

// Off kills the program and its process group, if it runs, and waits for its end.
func (p Program) Off() {
	if p.Runs() {
		p.Signal(syscall.SIGKILL)
		<-p.done
	}
}

// Started tells whether p is a process at all, which may have ended.
func (p Program) Started() bool { return p.process != nil }

// Runs tells whether the program was started and has not ended yet.
func (p Program) Runs() bool { return p.Started() && p.runs() }

// Pid is the ID of its process.
func (p Program) Pid() int { return p.cmd.Process.Pid }

// Explain adds the program's last output to err.
func (p Program) Explain(err error) error { return p.explain(err) }
