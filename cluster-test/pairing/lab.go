//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
)

const patience = time.Minute

// A lab is three boxes on one bridge, without a router. Its methods end the scene by a panic; see try.
type lab struct {
	ctx  context.Context
	dir  string
	all  []*box
	last int // of the address that was given last
}

// A box is a network namespace with a disk, and perhaps a daemon.
type box struct {
	lab       *lab
	name, dir string
	addr      string
	daemon    *exec.Cmd
}

type failure struct{ error }

func fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func must(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// try returns the failure with which f ends.
func try(f func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			f, ok := r.(failure)
			if !ok {
				panic(r)
			}
			err = f.error
		}
	}()
	f()
	return nil
}

// ip runs commands of ip in a box's namespace, or in that of the bridge.
func ip(ns string, commands ...string) {
	args := []string{"-batch", "-"}
	if ns != "" {
		args = append([]string{"-netns", ns}, args...)
	}
	cmd := exec.Command("ip", args...)
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		fail("ip %q: %w: %s", commands, err, out)
	}
}

func (l *lab) build() {
	must(os.MkdirAll("/run/netns", 0o755))
	must(syscall.Mount("pairing", "/run/netns", "tmpfs", 0, ""))
	ip("", "link add sw type bridge", "link set sw up")
	for _, name := range []string{"box1", "box2", "box3"} {
		ip("", "netns add "+name, "link add "+name+" type veth peer name e0 netns "+name, "link set "+name+" master sw up")
		ip(name, "link set lo up", "link set e0 up")
		l.all = append(l.all, &box{lab: l, name: name, dir: filepath.Join(l.dir, name)})
	}
}

// boxes returns all boxes, switched off, with empty disks and new addresses.
func (l *lab) boxes() (a, b, c *box) {
	off(l.all...)
	for _, b := range l.all {
		b.wipe()
		b.move("10.9.0.%d/24 brd +")
	}
	return l.all[0], l.all[1], l.all[2]
}

func (b *box) wipe() {
	must(os.RemoveAll(b.dir))
	must(os.Mkdir(b.dir, 0o700))
}

func (b *box) unplug() { ip(b.name, "addr flush dev e0 scope global") }

// move gives the box an address of that form in place of its own.
func (b *box) move(form string) {
	b.lab.last = b.lab.last%250 + 1
	addr := fmt.Sprintf(form, b.lab.last)
	b.addr, _, _ = strings.Cut(addr, "/")
	ip(b.name, "addr flush dev e0 scope global", "addr add "+addr+" dev e0")
}

func (b *box) data() string        { return filepath.Join(b.dir, "data") }
func (b *box) remote() node.Remote { return node.Remote{Socket: filepath.Join(b.dir, "peer.sock")} }

// start runs cmd, which runs the daemon, in the box.
func (b *box) start(cmd *exec.Cmd) {
	log, err := os.OpenFile(filepath.Join(b.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(err)
	defer log.Close()
	program, err := filepath.EvalSymlinks(cmd.Path)
	must(err)
	d := exec.Command("ip", slices.Concat([]string{"netns", "exec", b.name, program}, cmd.Args[1:])...)
	d.Env = append(cmd.Environ(), "PEER_NAME="+b.name, "PEER_DATA_DIR="+b.data(), "PEER_SOCKET="+b.remote().Socket)
	d.Stdout, d.Stderr = log, log
	d.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(d.Start())
	b.daemon = d
}

// on switches the boxes on, and waits until their daemons have started.
func on(all ...*box) {
	for _, b := range all {
		b.start(exec.Command(*peer, "run"))
	}
	for _, b := range all {
		b.status("its start", func(s node.Status) bool { return s.Phase != node.Starting })
	}
}

// off cuts the power.
func off(all ...*box) {
	for _, b := range all {
		if b.daemon != nil {
			syscall.Kill(-b.daemon.Process.Pid, syscall.SIGKILL) // it may have ended by itself
			b.daemon.Wait()
			b.daemon = nil
		}
	}
}

// show prints how the boxes are.
func (l *lab) show() {
	for _, b := range l.all {
		if b.daemon != nil {
			out, _ := b.run("status")
			log, _ := os.ReadFile(filepath.Join(b.dir, "log"))
			fmt.Printf("-- %s at %s\n%s\n%s\n", b.name, b.addr, out, log[max(0, len(log)-3000):])
		}
	}
}

// run runs a command of peer for the box's daemon, and returns its output. The error has its messages.
func (b *box) run(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(b.lab.ctx, patience)
	defer cancel()
	var said strings.Builder
	cmd := exec.CommandContext(ctx, *peer, args...)
	cmd.Env, cmd.Stderr = []string{"PEER_SOCKET=" + b.remote().Socket}, &said
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: peer %s: %w: %s", b.name, args[0], err, said.String())
	}
	return strings.TrimSpace(string(out)), err
}

func (b *box) must(args ...string) string {
	out, err := b.run(args...)
	must(err)
	return out
}

// until repeats f until it returns nil.
func (l *lab) until(what string, f func(context.Context) error) {
	ctx, cancel := context.WithTimeout(l.ctx, patience)
	defer cancel()
	for err := f(ctx); err != nil; err = f(ctx) {
		select {
		case <-ctx.Done():
			fail("%s: %w", what, err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (b *box) write(value string) {
	b.lab.until(b.name+" writes", func(context.Context) error {
		_, err := b.run("kv", "put", "k", value, "--timeout", "2s")
		return err
	})
}

func (b *box) read() (value string) {
	b.lab.until(b.name+" reads", func(context.Context) (err error) {
		value, err = b.run("kv", "get", "k", "--timeout", "2s")
		return err
	})
	return value
}

// status waits until the box's status is one that ok accepts.
func (b *box) status(what string, ok func(node.Status) bool) {
	b.lab.until(b.name+": "+what, func(ctx context.Context) error {
		s, err := b.remote().Status(ctx)
		if err == nil && !ok(s) {
			err = fmt.Errorf("members %+v, problems %v", s.Members, s.Problems)
		}
		return err
	})
}

// inOrder waits until exactly these boxes are members, each at its present address, and none has a problem.
func inOrder(all ...*box) {
	for _, b := range all {
		b.status("all are members", func(s node.Status) bool {
			roles := map[string]int{}
			for _, m := range s.Members {
				if !slices.ContainsFunc(all, func(x *box) bool {
					return m.Name == x.name && strings.Contains(strings.ReplaceAll(m.PeerURL, "]", ""), x.addr+":")
				}) {
					return false
				}
				roles[m.Role]++
			}
			return s.Quorum && len(s.Problems) == 0 && (roles["voter"] == len(all) || len(all) == 2 && roles["voter"] == 1 && roles["learner"] == 1)
		})
	}
}

// timed runs f, and prints how long it took.
func timed(what string, f func()) {
	begin := time.Now()
	f()
	fmt.Printf("   %s: %.1f s\n", what, time.Since(begin).Seconds())
}
