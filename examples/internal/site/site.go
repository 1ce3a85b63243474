// Package site runs the examples as processes, beside three nodes that can be killed and wiped.
package site

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"
)

// waitTimeout is generous because test machines are busy.
const waitTimeout = 2 * time.Minute

// A Site is three machines, numbered from 0, each with a node and with programs on it.
type Site struct {
	t        *testing.T // of the whole test: programs outlive the subtests that start them
	bin, dir string
	nodes    *Program // peer dev --nodes 3

	mu       sync.Mutex // tests start programs at the same time
	programs [3][]*Program
}

// New builds the packages, which are programs, and starts the nodes as the programs' comments
// say.
func New(t *testing.T, packages ...string) *Site {
	t.Helper()
	dir, err := os.MkdirTemp("", "q") // a socket's path has at most 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &Site{t: t, bin: filepath.Join(dir, "bin"), dir: dir}
	if err := build(s.bin, append([]string{"github.com/quorate/quorate/cmd/peer"}, packages...)...); err != nil {
		t.Fatal(err)
	}
	s.startNodes()
	return s
}

func (s *Site) startNodes() {
	s.nodes = s.launch(0, "peer", "dev", "--nodes", "3", "--dir", s.dir)
	s.nodes.WaitFor(s.t, "ready in")
}

// Command returns the command for a program on machine i. name is the last element of its package path. All programs
// share a working directory.
func (s *Site) Command(i int, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), fmt.Sprintf("PEER_SOCKET=%s/n%d/peer.sock", s.dir, i+1),
		"TMPDIR="+s.dir) // a killed program leaves its temporary files
	return cmd
}

// Sockets returns the control sockets of the site's nodes, and of those that programs have started.
func (s *Site) Sockets() []string {
	all, _ := filepath.Glob(filepath.Join(s.dir, "*", "peer.sock")) // the pattern is valid
	return all
}

// Run runs a program on machine i to completion, and returns its output.
func (s *Site) Run(t *testing.T, i int, name string, args ...string) string {
	t.Helper()
	out, err := s.Command(i, name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// Start starts a long-running program on machine i. At the end of the test it is signalled, and must exit cleanly.
func (s *Site) Start(i int, name string, args ...string) *Program {
	p := s.launch(i, name, args...)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.programs[i] = append(s.programs[i], p)
	return p
}

// StartOnAll starts a program on each machine.
func (s *Site) StartOnAll(name string, args ...string) (all []*Program) {
	for i := range s.programs {
		all = append(all, s.Start(i, name, args...))
	}
	return all
}

func (s *Site) launch(i int, name string, args ...string) *Program {
	p := &Program{name: fmt.Sprintf("%s %q on machine %d", name, args, i), cmd: s.Command(i, name, args...)}
	p.cmd.Stdout, p.cmd.Stderr = p, p
	if err := p.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	p.Stop = sync.OnceFunc(func() { p.terminate(s.t) })
	s.t.Cleanup(p.Stop)
	return p
}

// Kill kills the node and the programs of machine i.
func (s *Site) Kill(i int) {
	for _, p := range s.programs[i] {
		p.killed = true
		p.cmd.Process.Kill()
	}
	s.Run(s.t, i, "peer", "dev", "kill", fmt.Sprint("n", i+1))
}

// Stop stops all programs, but not the nodes.
func (s *Site) Stop() {
	var all sync.WaitGroup
	for _, programs := range s.programs {
		for _, p := range programs {
			all.Go(p.Stop)
		}
	}
	all.Wait()
}

// WipeCluster replaces all three nodes with empty ones. The programs keep running.
func (s *Site) WipeCluster() {
	s.nodes.Stop()
	for i := range s.programs {
		if err := os.RemoveAll(filepath.Join(s.dir, fmt.Sprint("n", i+1))); err != nil {
			s.t.Fatal(err)
		}
	}
	s.startNodes()
}

// A Program is a process and its output.
type Program struct {
	name   string
	cmd    *exec.Cmd
	killed bool
	Stop   func() // signals the process, and waits for a clean exit

	mu  sync.Mutex
	out bytes.Buffer
}

// Write records the process's output.
func (p *Program) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

// Matches returns each match of re in the output so far, or its last group if re has groups.
func (p *Program) Matches(re string) (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range regexp.MustCompile(re).FindAllStringSubmatch(p.out.String(), -1) {
		all = append(all, m[len(m)-1])
	}
	return all
}

// WaitFor waits until re matches.
func (p *Program) WaitFor(t *testing.T, re string) {
	t.Helper()
	Eventually(t, func() bool { return len(p.Matches(re)) > 0 }, p)
}

func (p *Program) terminate(t *testing.T) {
	p.cmd.Process.Signal(syscall.SIGTERM) // an interrupt is ignored if the test runs in a shell's background
	hung := time.AfterFunc(waitTimeout, func() { p.cmd.Process.Kill() })
	defer hung.Stop()
	if err := p.cmd.Wait(); err != nil && !p.killed {
		t.Errorf("%s ended with %v:\n%s", p.name, err, p.out.String())
	}
}

// Eventually waits until ok. If that takes too long, it shows what the programs have printed.
func Eventually(t *testing.T, ok func() bool, programs ...*Program) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for !ok() {
		select {
		case <-ctx.Done():
			for _, p := range programs {
				t.Errorf("%s has said:\n%s", p.name, p.Matches("(?s).*"))
			}
			t.FailNow()
		case <-time.After(20 * time.Millisecond):
		}
	}
}
