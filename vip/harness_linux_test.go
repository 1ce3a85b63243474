package vip

import (
	"context"
	"flag"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

const (
	socketVar   = "VIP_TEST_SOCKET" // makes the test binary run Hold
	testTimeout = time.Minute
)

var (
	ipv4, ipv6 = netip.MustParseAddr("10.98.0.100"), netip.MustParseAddr("fd98::100")
	both       = []netip.Prefix{netip.PrefixFrom(ipv4, 24), netip.PrefixFrom(ipv6, 64)}
)

func TestMain(m *testing.M) {
	if socket := os.Getenv(socketVar); socket != "" {
		ttl := flag.Duration("ttl", 0, "")
		flag.Parse()
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()
		c := must(node.Dial(ctx, socket))
		defer c.Close(context.Background())
		slog.Info("ended", "err", Hold(ctx, c, "web", Options{Addresses: both, TTL: *ttl, Logger: slog.Default()}))
		return
	}
	os.Exit(testenv.Parallel{M: m}.Run())
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// A testLAN is a set of machines on a switch, with a client that continuously probes both addresses.
type testLAN struct {
	*lan.LAN
	t     *testing.T
	watch *lan.Watch
}

func newTestLAN(t *testing.T, machines int) *testLAN {
	t.Parallel()
	l, err := lan.New(machines)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	s := &testLAN{l, t, must(l.Watch(5*time.Millisecond, ipv4, ipv6))}
	t.Cleanup(s.watch.Close)
	s.eventually("the device has its link", func() bool { return strings.Contains(s.ip(machines-1, "link show lan0"), "state UP") })
	return s
}

func (s *testLAN) ip(machine int, commands ...string) string {
	return must(s.Machines[machine].IP(commands...))
}

func (s *testLAN) eventually(what string, cond func() bool) {
	s.t.Helper()
	eventually(s.t, what, cond)
}

func eventually(t *testing.T, what string, cond func() bool) {
	t.Helper()
	testenv.Eventually(t, testTimeout, what, cond)
}

// holder waits until a machine other than except sends all these kinds of reply for both addresses.
func (s *testLAN) holder(except int, kinds ...lan.Kind) (machine int) {
	s.t.Helper()
	since := time.Now()
	s.eventually("a machine answers", func() bool {
		replies := map[int][]lan.Reply{}
		for _, a := range s.watch.Since(since) {
			reply := lan.Reply{Address: a.Address, Kind: a.Kind}
			machine = a.Machine
			if machine != except && slices.Contains(kinds, a.Kind) && !slices.Contains(replies[machine], reply) {
				replies[machine] = append(replies[machine], reply)
				if len(replies[machine]) == 2*len(kinds) {
					return true
				}
			}
		}
		return false
	})
	return machine
}

// has reports whether the machine has one of the addresses on a device.
func (s *testLAN) has(machine int) bool {
	all := s.ip(machine, "address show")
	return strings.Contains(all, ipv4.String()) || strings.Contains(all, ipv6.String())
}

// open returns the kernel's side of Hold on a machine. Its sockets stay in the machine's namespace.
func (s *testLAN) open(at int, name string, addresses []netip.Prefix, device string) (m *machine, err error) {
	s.Machines[at].Do(func() { m, err = openMachine(name, Options{Addresses: addresses, Device: device, TTL: time.Hour}) })
	if err == nil {
		s.t.Cleanup(m.close)
	}
	return m, err
}

// start runs Hold in a process of that machine.
func (s *testLAN) start(machine int, n *node.Node, ttl time.Duration) *exec.Cmd {
	cmd := exec.Command(os.Args[0], "-ttl", ttl.String())
	cmd.Env, cmd.Stderr = append(os.Environ(), socketVar+"="+n.Socket()), s.t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var err error
	s.Machines[machine].Do(func() { err = cmd.Start() })
	check(err)
	s.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return cmd
}
