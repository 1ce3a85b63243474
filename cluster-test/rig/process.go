package rig

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
)

// A process is one run of a node's program.
type process struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
	lines chan string // of its stdout; closed with it
	log   string
	done  chan struct{} // closed when it is gone

	program *os.Process   // that of cmd, or what it guards
	guard   *os.Process   // while there is one
	known   chan struct{} // closed when program is set

	state *os.ProcessState // how it ended, once done is closed: by the word of its guard, if that was there
}

// spawn starts each process of a run. A line of stdout is an answer to one of stdin.
func (s *Site) spawn(l Launch) (*process, error) {
	f, err := os.OpenFile(l.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	p := &process{cmd: exec.Command(l.Args[0], l.Args[1:]...), lines: make(chan string, 16), log: l.Log, done: make(chan struct{}), known: make(chan struct{})}
	p.cmd.Env, p.cmd.Stderr = s.Env(), f
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the rig, which ends the others in order
	if l.Hidden {
		hide(p.cmd.SysProcAttr)
	}
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	var out io.Reader = strings.NewReader("")
	if l.Mute {
		p.cmd.Stdout = f
	} else if out, err = p.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	start := (*exec.Cmd).Start
	if l.Disk != nil {
		start = l.Disk.Start
	}
	if err := start(p.cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", filepath.Base(l.Args[0]), err)
	}
	p.program = p.cmd.Process
	if !l.guarded {
		close(p.known)
	}
	go func() {
		in := bufio.NewScanner(out)
		for in.Buffer(nil, 64<<20); in.Scan(); { // the notes of a writer are one line
			p.lines <- in.Text()
		}
		close(p.lines)
		p.cmd.Wait()
		p.state = p.cmd.ProcessState
		<-p.known
		if p.program != p.cmd.Process {
			if s, err := p.program.Wait(); err == nil { // its guard is gone, and it was left to us
				p.state = s
			}
		}
		close(p.done)
	}()
	return p, nil
}

// Env is the environment of each process of the run. From the caller's environment it keeps only
// the paths of programs and temporary files.
func (s *Site) Env() []string {
	return []string{s.Mark(), "PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "TMPDIR=" + os.TempDir()}
}

// hide gives a process a network of its own, in which it may do what it likes.
func hide(a *syscall.SysProcAttr) {
	a.Cloneflags = syscall.CLONE_NEWNET
	if os.Getuid() != 0 {
		a.Cloneflags |= syscall.CLONE_NEWUSER
		a.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		a.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
}

func (p *process) send(v any) error { return json.NewEncoder(p.stdin).Encode(v) }

func (p *process) line(ctx context.Context) (string, error) {
	select {
	case line, ok := <-p.lines:
		if !ok {
			return "", p.explain(errors.New("it said nothing more"))
		}
		return line, nil
	case <-ctx.Done():
		return "", p.explain(context.Cause(ctx))
	}
}

func (p *process) expect(ctx context.Context, want string) error {
	got, err := p.line(ctx)
	if err == nil && got != want {
		err = p.explain(fmt.Errorf("it said %q", got))
	}
	if err != nil {
		return fmt.Errorf("wait for %q: %w", want, err)
	}
	return nil
}

// ask says a line and waits for the same line in answer.
func (p *process) ask(ctx context.Context, line string) error {
	if _, err := io.WriteString(p.stdin, line+"\n"); err != nil {
		return p.explain(fmt.Errorf("say %q: %w", line, err))
	}
	return p.expect(ctx, line)
}

// ready waits until the node in the process has read through a majority, or the process has ended.
func (p *process) ready(ctx context.Context, name string, r node.Remote) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-p.done:
			cancel(fmt.Errorf("its process has ended: %v", p.state))
		case <-ctx.Done():
		}
	})
	if err := r.WaitReady(ctx, true); err != nil {
		return p.explain(fmt.Errorf("%s is not ready: %w", name, errors.Join(err, context.Cause(ctx))))
	}
	return nil
}

// end lets the process end by itself, and kills it if it does not.
func (p *process) end(ctx context.Context) error {
	p.stdin.Close()
	select {
	case <-p.done:
	case <-ctx.Done():
		p.off()
		return p.explain(errors.New("it did not end when it was told to"))
	}
	return p.failure()
}

// failure returns the error of a process that has ended, or nil.
func (p *process) failure() error {
	if !p.state.Success() {
		return p.explain(errors.New(p.state.String()))
	}
	return nil
}

func (p *process) runs() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// kill ends the program as a crash would, and says whether it was that. Its guard, if it has
// one, then does its work.
func (p *process) kill() bool {
	p.program.Kill()
	<-p.done
	w, ok := p.state.Sys().(syscall.WaitStatus)
	return ok && ((w.Signaled() && w.Signal() == syscall.SIGKILL) || w.ExitStatus() == 128+int(syscall.SIGKILL))
}

// stop suspends the process, and waits until all its threads are stopped.
func (p *process) stop() error {
	if err := p.program.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for range 5000 { // a thread that waits for its disk stops only after that
		if p.stopped() {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
	return errors.New("the process goes on")
}

func (p *process) cont() error { return p.program.Signal(syscall.SIGCONT) }

// stopped says whether every thread is in state T.
func (p *process) stopped() bool {
	stats, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.program.Pid))
	if err != nil || len(stats) == 0 {
		return false
	}
	for _, file := range stats {
		text, err := os.ReadFile(file)
		if err != nil {
			return false
		}
		// The state follows the program's name, which may hold anything.
		if _, rest, _ := strings.Cut(string(text[strings.LastIndexByte(string(text), ')')+1:]), " "); !strings.HasPrefix(rest, "T") {
			return false
		}
	}
	return true
}

// explain adds the process's last output to err.
func (p *process) explain(err error) error {
	text, rerr := os.ReadFile(p.log)
	if rerr != nil {
		return err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return fmt.Errorf("%w; the last in %s:\n%s", err, p.log, strings.Join(lines[max(0, len(lines)-5):], "\n"))
}
