//go:build linux

package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
)

const (
	machines = 6
	gateway  = "10.9.0.1" // the bridge, where DNS answers
	patience = 2 * time.Minute
)

// A lab is machines on one bridge. Its methods end the scene by a panic with a failure; see play.
type lab struct {
	ctx  context.Context
	dir  string
	dns  *server
	all  []*machine
	last netip.Addr // that was given to a machine
}

// A machine is a network namespace with a disk, and perhaps a daemon.
type machine struct {
	lab     *lab
	ns, dir string
	host    string // its host name
	hosts   string // lines of its /etc/hosts
	booted  bool   // its daemon reads an uptime of a few seconds
	env     []string
	addr    netip.Addr
	daemon  *exec.Cmd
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
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.error
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

func newLab(ctx context.Context, dir string) (*lab, error) {
	l := &lab{ctx: ctx, dir: dir, last: netip.MustParseAddr(gateway)}
	return l, try(func() {
		must(os.MkdirAll("/run/netns", 0o755))
		must(syscall.Mount("lab", "/run/netns", "tmpfs", 0, ""))
		ip("", "link set lo up", "link add sw type bridge", "addr add "+gateway+"/16 dev sw", "link set sw address 02:00:00:00:00:01 up")
		for i := range machines {
			m := &machine{lab: l, ns: fmt.Sprint("m", i)}
			m.dir = filepath.Join(dir, m.ns)
			ip("", "netns add "+m.ns, "link add "+m.ns+" type veth peer name e0 netns "+m.ns, "link set "+m.ns+" master sw up")
			ip(m.ns, "link set lo up", "link set e0 up")
			l.all = append(l.all, m)
		}
		must(os.WriteFile(filepath.Join(dir, "resolv.conf"), []byte("nameserver "+gateway+"\nsearch "+domain+"\noptions ndots:5\n"), 0o644))
		must(os.WriteFile(filepath.Join(dir, "secret"), []byte(node.NewSecret()), 0o600))
		var err error
		l.dns, err = serve(gateway + ":53")
		must(err)
	})
}

// ip runs commands of ip in a machine's namespace, or in that of the bridge.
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

// play runs a scene, and ends its daemons. After a failure it shows how they were.
func (l *lab) play(scene func(*lab)) error {
	err := try(func() { scene(l) })
	for _, m := range l.all {
		if m.daemon != nil && err != nil {
			out, _ := m.run("status")
			log, _ := os.ReadFile(filepath.Join(m.dir, "log"))
			fmt.Printf("-- %s at %s\n%s\n%s\n", m.host, m.addr, out, log[max(0, len(log)-2000):])
		}
	}
	end(syscall.SIGKILL, l.all...)
	return err
}

// blank returns machines with these host names, empty disks and no addresses, of which DNS knows none.
func (l *lab) blank(hosts ...string) []*machine {
	end(syscall.SIGKILL, l.all...)
	l.dns.reset(0)
	for _, m := range l.all {
		m.unplug()
	}
	for i, host := range hosts {
		m := l.all[i]
		m.host = host
		m.hosts = ""
		m.env = nil
		m.wipe()
	}
	return l.all[:len(hosts)]
}

func (m *machine) unplug() { ip(m.ns, "addr flush dev e0 scope global") }

func (m *machine) wipe() {
	must(os.RemoveAll(m.dir))
	must(os.Mkdir(m.dir, 0o700))
}

// move gives the machine an address that none had before. Its old one swallows packets from then on.
func (m *machine) move() {
	m.lab.last = m.lab.last.Next()
	m.addr = m.lab.last
	ip(m.ns, "addr flush dev e0 scope global", "addr add "+m.addr.String()+"/16 brd + dev e0", "route replace default via "+gateway)
}

func (m *machine) socket() string { return filepath.Join(m.dir, "peer.sock") }

func start(ms ...*machine) {
	for _, m := range ms {
		hosts := filepath.Join(m.dir, "hosts")
		must(os.WriteFile(hosts, []byte("127.0.0.1 localhost\n"+m.hosts), 0o644))
		log, err := os.OpenFile(filepath.Join(m.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		must(err)
		boot := `mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf && hostname "$3" && exec "$4" run`
		if m.booted {
			boot = `echo 5.00 0.00 >"$1.uptime" && mount --bind "$1.uptime" /proc/uptime && ` + boot
		}
		cmd := exec.Command("ip", "netns", "exec", m.ns, "unshare", "--uts", "--mount", "sh", "-c", boot, "-", hosts, filepath.Join(m.lab.dir, "resolv.conf"), m.host, *peer)
		cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "PEER_DATA_DIR=" + filepath.Join(m.dir, "data"), "PEER_SOCKET=" + m.socket()}, m.env...)
		cmd.Stdout, cmd.Stderr = log, log
		err = cmd.Start()
		log.Close()
		must(err)
		m.daemon = cmd
	}
}

// end sends the daemons that run a signal, all at once, and waits for them.
func end(sig syscall.Signal, ms ...*machine) {
	for _, m := range ms {
		if m.daemon != nil {
			m.daemon.Process.Signal(sig) // it may have ended by itself
		}
	}
	for _, m := range ms {
		if m.daemon != nil {
			m.daemon.Wait()
			m.daemon = nil
		}
	}
}

// run runs a command of peer for the machine's daemon, and returns its output. The error has its messages.
func (m *machine) run(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(m.lab.ctx, patience/2)
	defer cancel()
	var said strings.Builder
	cmd := exec.CommandContext(ctx, *peer, args...)
	cmd.Env, cmd.Stderr = []string{"PEER_SOCKET=" + m.socket()}, &said
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: peer %s: %w: %s", m.host, args[0], err, said.String())
	}
	return strings.TrimSpace(string(out)), err
}

func (m *machine) must(args ...string) string {
	out, err := m.run(args...)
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

// says repeats a command until it ends well, and prints text unless that is empty.
func (m *machine) says(text string, args ...string) {
	m.lab.until(fmt.Sprint(m.host, ": ", args), func(context.Context) error {
		if out, err := m.run(args...); err != nil || (text != "" && out != text) {
			return fmt.Errorf("%q, %v", out, err)
		}
		return nil
	})
}

// write returns once the machine has written the value.
func (m *machine) write(value string) {
	m.lab.until(m.host+" is ready", func(ctx context.Context) error { return node.Remote{Socket: m.socket()}.WaitReady(ctx, true) })
	m.says("", "kv", "put", "k", value, "--timeout", "2s")
}

func (m *machine) reads(value string) { m.says(value, "kv", "get", "k", "--timeout", "2s") }

// status waits until the machine's status is one that ok accepts.
func (m *machine) status(what string, ok func(node.Status) bool) {
	m.lab.until(m.host+": "+what, func(ctx context.Context) error {
		s, err := node.Remote{Socket: m.socket()}.Status(ctx)
		if err == nil && !ok(s) {
			err = fmt.Errorf("members %+v, problems %v", s.Members, s.Problems)
		}
		return err
	})
}

// timed runs f, and prints how long it took.
func timed(what string, f func()) {
	begin := time.Now()
	f()
	fmt.Printf("   %s: %.1f s\n", what, time.Since(begin).Seconds())
}
