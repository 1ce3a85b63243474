// Package site runs the examples as people do: as processes, beside the nodes of three machines,
// which can die and lose their data.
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

// waitTimeout bounds every wait. It is long because machines of tests are busy.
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

// Command is a program on machine i, by the last element of its path. All programs have the
// same working directory.
func (s *Site) Command(i int, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), fmt.Sprintf("PEER_SOCKET=%s/n%d/peer.sock", s.dir, i+1),
		"TMPDIR="+s.dir) // a killed program leaves its temporary files
	return cmd
}

// Run runs a program on machine i to its end, and returns what it printed.
func (s *Site) Run(t *testing.T, i int, name string, args ...string) string {
	t.Helper()
	out, err := s.Command(i, name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// Start starts a program that stays, on machine i. At the end of the test it is asked to end, as by
// Ctrl-C, and must do so without an error.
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

// Kill takes the power from machine i: its programs and its node die.
func (s *Site) Kill(i int) {
	for _, p := range s.programs[i] {
		p.killed = true
		p.cmd.Process.Kill()
	}
	s.Run(s.t, i, "peer", "dev", "kill", fmt.Sprint("n", i+1))
}

// Stop ends all programs, and leaves the nodes.
func (s *Site) Stop() {
	var all sync.WaitGroup
	for _, programs := range s.programs {
		for _, p := range programs {
			all.Go(p.Stop)
		}
	}
	all.Wait()
}

// WipeCluster replaces all three nodes by new ones, which know nothing. The programs run on.
func (s *Site) WipeCluster() {
	s.nodes.Stop()
	for i := range s.programs {
		if err := os.RemoveAll(filepath.Join(s.dir, fmt.Sprint("n", i+1))); err != nil {
			s.t.Fatal(err)
		}
	}
	s.startNodes()
}

// A Program is a process, and what it has printed.
type Program struct {
	name   string
	cmd    *exec.Cmd
	killed bool
	Stop   func() // asks it to end, as by Ctrl-C, and waits until it has, without an error

	mu  sync.Mutex
	out bytes.Buffer
}

// Write is for the process.
func (p *Program) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

// Matches returns what re has matched so far, each time: its last group, if it has one.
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
