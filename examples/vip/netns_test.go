//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/extent"
	"github.com/quorate/quorate/internal/parallel"
	"github.com/quorate/quorate/node"
)

const (
	machineVar = "VIP_MACHINE" // its environment makes the test's program a machine's
	theAddress = "10.98.0.100"
	patience   = 2 * time.Minute // for what takes ten seconds
)

func TestMain(m *testing.M) {
	if os.Getenv(machineVar) != "" {
		main()
		return
	}
	os.Exit(parallel.Tests{M: m}.Run())
}

// The program as it is, on three machines, of which each has a network of its own,
// joined by a switch. Whatever befalls the one that has the address, the next has
// it soon, neighbours know that, and it is never on two interfaces.
func TestNeverOnTwoInterfaces(t *testing.T) {
	extent.Long(t)
	t.Parallel()
	faults := []struct {
		name       string
		harm, mend func(*box)
	}{
		{"killed", (*box).kill, (*box).start},
		{"stopped", func(b *box) { b.signal(syscall.SIGSTOP) }, func(b *box) { b.kill(); b.start() }},
		{"cut off", func(b *box) { b.link("nomaster") }, func(b *box) { b.link("master", "switch") }},
		{"killed and back at once", func(b *box) { b.kill(); b.start() }, func(*box) {}},
		{"ended", func(b *box) { b.signal(syscall.SIGTERM); b.cmd.Wait() }, (*box).start},
	}
	if !extent.All() {
		faults = faults[:2] // TestVIP cuts a machine off, and ends a program
	}
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			net, err := newSite(t)
			if err != nil {
				t.Skip(err)
			}
			for _, b := range net.boxes {
				b.start()
			}
			stop := net.watch()
			defer stop()
			has := net.next(nil)
			began := time.Now()
			f.harm(has)
			next := net.next(has)
			t.Logf("box %d took over from %d after %v", next.i, has.i, time.Since(began).Round(10*time.Millisecond))
			f.mend(has)
			has.ready()
		})
	}
}

// A site is three boxes and a client on one switch.
type site struct {
	t      *testing.T
	hub    *space
	client *space
	boxes  []*box
}

// A box is one machine with the program on it.
type box struct {
	*space
	t    *testing.T
	i    int
	hub  *space
	card *net.Interface
	args []string
	dir  string
	cmd  *exec.Cmd
}

func newSite(t *testing.T) (*site, error) {
	s := &site{t: t}
	var err error
	if s.hub, err = newSpace(t); err != nil {
		return nil, err
	}
	if err := s.hub.ip("link", "add", "switch", "type", "bridge"); err != nil {
		return nil, err
	}
	s.hub.must("link", "set", "switch", "up")
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte(node.NewSecret()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 4; i++ {
		m, err := newSpace(t)
		if err != nil {
			return nil, err
		}
		port := fmt.Sprint("port", i)
		s.hub.must("link", "add", port, "type", "veth", "peer", "name", "eth0", "address", hardware(i), "netns", fmt.Sprint(m.thread))
		s.hub.must("link", "set", port, "master", "switch", "up")
		m.must("link", "set", "lo", "up")
		m.must("address", "add", fmt.Sprintf("10.98.0.%d/24", i), "dev", "eth0")
		m.must("link", "set", "eth0", "up")
		if i == 4 {
			s.client = m
			break
		}
		var card *net.Interface
		m.in(func() { card, err = net.InterfaceByName("eth0") })
		if err != nil {
			t.Fatal(err)
		}
		data := filepath.Join(dir, fmt.Sprint(i))
		s.boxes = append(s.boxes, &box{space: m, t: t, i: i, hub: s.hub, card: card, dir: data, args: []string{
			"-join", "10.98.0.1,10.98.0.2,10.98.0.3", "-secret", secret, "-data", data, "-address", theAddress + "/24",
		}})
	}
	return s, nil
}

func hardware(i int) string { return fmt.Sprintf("02:00:00:00:01:%02x", i) }

// next waits until another box than last has the address, and the client sends
// there.
func (s *site) next(last *box) *box {
	s.t.Helper()
	for until := time.Now().Add(patience); time.Now().Before(until); time.Sleep(10 * time.Millisecond) {
		for _, b := range s.boxes {
			if b != last && b.has() && s.client.reaches(b.i) {
				return b
			}
		}
	}
	s.t.Fatalf("no other box has the address, or the client does not know, after %v", patience)
	return nil
}

// watch looks all the time on which interfaces the address is.
func (s *site) watch() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for two := ""; two == "" && ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			if two = s.two(); two != "" {
				s.t.Errorf("the address is on %s", two)
			}
		}
	}()
	return func() { cancel(); <-done }
}

// two names boxes that have the address at the same time. It looks at one after
// the other, and meanwhile the address may move on; but who has it before and
// after another's turn had it beside that one.
func (s *site) two() string {
	var seen [6]bool
	for i := range seen {
		seen[i] = s.boxes[i%3].has()
	}
	for i := range 3 {
		for j := i + 1; j < i+3; j++ {
			if seen[i] && seen[j] && seen[i+3] {
				return fmt.Sprintf("box %d and box %d", s.boxes[i].i, s.boxes[j%3].i)
			}
		}
	}
	return ""
}

// A space is a network of its own. It is that of one thread, which all that uses
// it runs on or is started by, and ends with it: nothing is left by a test that
// crashes.
type space struct {
	t      *testing.T
	thread int
	do     chan func()
}

func newSpace(t *testing.T) (*space, error) {
	s := &space{t: t, do: make(chan func())}
	made := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		s.thread = syscall.Gettid()
		made <- syscall.Unshare(syscall.CLONE_NEWNET)
		for f := range s.do {
			f()
		}
	}()
	t.Cleanup(func() { close(s.do) })
	if err := <-made; err != nil {
		return nil, fmt.Errorf("network namespaces take root: %w", err)
	}
	return s, nil
}

func (s *space) in(f func()) {
	done := make(chan struct{})
	s.do <- func() { f(); close(done) }
	<-done
}

func (s *space) ip(args ...string) (err error) {
	s.in(func() {
		if out, e := exec.Command("ip", args...).CombinedOutput(); e != nil {
			err = fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), e, out)
		}
	})
	return err
}

func (s *space) must(args ...string) {
	s.t.Helper()
	if err := s.ip(args...); err != nil {
		s.t.Fatal(err)
	}
}

// reaches sends to the address, and says whether that goes to box i.
func (s *space) reaches(i int) (right bool) {
	s.in(func() {
		if c, err := net.Dial("udp", theAddress+":9"); err == nil {
			c.Write([]byte("x"))
			c.Close()
		}
		out, err := exec.Command("ip", "neigh", "show", theAddress).Output()
		right = err == nil && strings.Contains(string(out), hardware(i))
	})
	return right
}

func (b *box) start() {
	b.t.Helper()
	b.cmd = exec.Command(os.Args[0], b.args...)
	b.cmd.Env = append(os.Environ(), machineVar+"=1")
	b.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	b.cmd.Stderr = b.t.Output()
	var err error
	b.in(func() { err = b.cmd.Start() })
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(b.kill)
}

// has is asked all the time, so it asks the kernel for one thing only.
func (b *box) has() (has bool) {
	b.in(func() {
		all, _ := b.card.Addrs()
		has = slices.ContainsFunc(all, func(a net.Addr) bool { return a.String() == theAddress+"/24" })
	})
	return has
}

func (b *box) signal(s syscall.Signal) { b.cmd.Process.Signal(s) }

func (b *box) kill() {
	b.cmd.Process.Kill()
	b.cmd.Wait()
}

// link plugs the box's cable in or out, at the switch.
func (b *box) link(to ...string) {
	b.hub.must(append([]string{"link", "set", fmt.Sprint("port", b.i)}, to...)...)
}

func (b *box) ready() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := (node.Remote{Socket: filepath.Join(b.dir, "peer.sock")}).WaitReady(ctx, true); err != nil {
		b.t.Fatal(err)
	}
}
