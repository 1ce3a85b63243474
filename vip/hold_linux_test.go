package vip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// After any fault of the holder, the client reaches the other machine, and the two never answer the same ping.
func TestNeverTwoHolders(t *testing.T) {
	testenv.Long(t)
	s, n := newTestLAN(t, 2), nodetest.New(t)
	const ttl = recipes.MinTTL // with less, a busy machine would move the addresses by itself
	cmds := []*exec.Cmd{s.start(0, n, ttl), s.start(1, n, ttl)}
	signal := func(sig syscall.Signal) func(int) { return func(i int) { check(cmds[i].Process.Signal(sig)) } }
	restart := func(i int) { cmds[i].Wait(); cmds[i] = s.start(i, n, ttl) }
	link := func(up bool) func(int) { return func(i int) { check(s.Link(i, up)) } }
	transfer := func(int) { check(n.Election("web").Transfer(t.Context(), "")) }
	for _, f := range []struct {
		name           string
		inject, repair func(machine int)
	}{
		{"stopped", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)},
		{"killed", signal(syscall.SIGKILL), restart},
		{"ended", signal(syscall.SIGTERM), restart},
		{"transferred", transfer, func(int) {}},
		{"without a link", link(false), link(true)},
	} {
		s.eventually("both machines are candidates", func() bool { return len(must(n.Election("web").Info(t.Context())).Waiters) > 0 })
		was := s.holder(-1, lan.Ping)
		f.inject(was)
		s.holder(was, lan.Ping, lan.Probe)
		s.eventually(f.name+": the address is gone", func() bool { return !s.has(was) })
		f.repair(was)
		if n := lan.CountDuplicates(s.watch.Since(time.Time{})); n > 0 {
			t.Fatalf("%s: both machines have answered %d pings", f.name, n)
		}
	}
}

// A child keeps the sockets of its parent from its fork to its exec. That must not look like another holder.
func TestSocketOfAnEarlierCall(t *testing.T) {
	s := newTestLAN(t, 1)
	earlier := must(s.open(0, "web", both, ""))
	defer time.AfterFunc(50*time.Millisecond, earlier.close).Stop()
	if _, err := s.open(0, "web", both, ""); err != nil {
		t.Error(err)
	}
}

// hold runs Hold on machine 0, in this process. No other call can use the machine until it has returned.
func (s *testLAN) hold(ctx context.Context, source recipes.Source, o Options) (err error) {
	s.Machines[0].Do(func() { err = Hold(ctx, source, "web", o) })
	return err
}

// While keeps the addresses even after its context is cancelled. They are released before the claim is.
func TestWhile(t *testing.T) {
	s := newTestLAN(t, 1)
	observer := must(s.open(0, "look", []netip.Prefix{netip.MustParsePrefix("10.98.0.99/24")}, ""))
	has := func() bool {
		return slices.ContainsFunc(must(observer.stableAddresses()), func(a deviceAddr) bool { return a.Addr() == ipv4 || a.Addr() == ipv6 })
	}
	n := nodetest.New(t)
	released := false
	c := must(recipes.New(n.Etcd(), recipes.Options{Notify: func(e recipes.Event) {
		if e.Type == "leadership_released" { // before the claim is deleted
			released = true
			if has() {
				t.Error("the holder resigns while it has the address")
			}
		}
	}}))
	defer c.Close(t.Context())
	err := s.hold(t.Context(), c, Options{Addresses: both, TTL: time.Minute, While: func(ctx context.Context, term Term) error {
		if l := must(n.Election("web").Info(ctx)).Leader; !has() || l.Fence != term.Fence() || l.Value != "10.98.0.100 fd98::100" {
			t.Errorf("the leader is %+v, and has the address: %v", l, has())
		}
		transferCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		n.Election("web").Transfer(transferCtx, "")
		<-ctx.Done()
		if !has() {
			t.Error("the address has gone before While has returned")
		}
		return recipes.ErrStandDown
	}})
	observer.gate.table = tableName("web")
	if left := must(observer.gate.guardedAddresses()); err != nil || !released || len(left) > 0 {
		t.Errorf("Hold returns %v; it has resigned: %v; its gate has %v", err, released, left)
	}
}

func TestRefusals(t *testing.T) {
	s, n := newTestLAN(t, 1), nodetest.New(t)
	check(s.Plug(0, 1))
	s.ip(0, "address add 10.97.0.1/24 dev lan1", "address add 10.98.0.50/24 dev lan0 valid_lft 600 preferred_lft 600")
	must(s.open(0, "other", []netip.Prefix{netip.MustParsePrefix("10.98.0.99/24")}, ""))
	for _, tc := range []struct {
		addresses, device string
		want              error
		wantText          string
	}{
		{"", "", ErrAddress, "0 addresses"},
		{"10.98.0.100", "", ErrAddress, "no valid prefix"},
		{"10.98.0.100/24 10.98.0.100/32", "", ErrAddress, "twice"},
		{"224.0.0.18/32", "lan0", ErrAddress, "it is not a unicast address"},
		{"::ffff:10.98.0.100/128", "", ErrAddress, "write it as 10.98.0.100"},
		{"10.96.0.0/24", "lan0", ErrAddress, "whole subnet"},
		{"10.98.0.255/32", "", ErrAddress, "whole subnet 10.98.0.0/24"},
		{"10.96.0.100/24", "", ErrDevice, "no address of its own in that subnet"},
		{"10.98.0.100/24 10.97.0.100/24", "", ErrDevice, "lan0, lan1"},
		{"10.98.0.100/24", "lna0", ErrDevice, "no device lna0"},
		{"10.98.0.100/24", "a-name-that-is-too-long", ErrDevice, "no device a-name"},
		{"10.98.0.100/24", "lo", ErrDevice, "not an Ethernet"},
		{"10.98.0.1/24", "", ErrInUse, "ip address del 10.98.0.1/24 dev lan0"},
		{"10.98.0.50/24", "", ErrInUse, "of this machine already"},
		{"10.98.0.99/24", "", ErrInUse, "another process"},
	} {
		o := Options{Device: tc.device, While: func(context.Context, Term) error { return recipes.ErrStandDown }}
		for word := range strings.FieldsSeq(tc.addresses) {
			p, _ := netip.ParsePrefix(word)
			o.Addresses = append(o.Addresses, p)
		}
		var p *problem.Error
		if err := s.hold(t.Context(), n, o); !errors.Is(err, tc.want) || !errors.As(err, &p) || p.Do == "" || !strings.Contains(err.Error(), tc.wantText) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
	if own := s.ip(0, "address show lan0"); !strings.Contains(own, "10.98.0.1/24") || !strings.Contains(own, "10.98.0.50/24") {
		t.Errorf("the machine has lost an address of its own:\n%s", own)
	}
	if _, err := s.open(0, "other", both, ""); !errors.Is(err, ErrInUse) {
		t.Errorf("a name in use: %v", err)
	}
	if err := s.hold(t.Context(), n, Options{Addresses: both, TTL: recipes.MinLockTTL - 1}); !errors.Is(err, recipes.ErrTTL) {
		t.Errorf("a short TTL: %v", err)
	}
	for _, capability := range []int{unix.CAP_NET_ADMIN, unix.CAP_NET_RAW} {
		s.Machines[0].Do(func() { // capabilities are those of a thread
			head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
			var sets [2]unix.CapUserData
			check(unix.Capget(&head, &sets[0]))
			sets[0].Effective = sets[0].Permitted &^ (1 << capability)
			check(unix.Capset(&head, &sets[0]))
		})
		if err := s.hold(t.Context(), n, Options{Addresses: both}); !errors.Is(err, ErrUnsupported) ||
			!strings.Contains(fmt.Sprint(err), "AmbientCapabilities") {
			t.Errorf("without capability %d: %v", capability, err)
		}
	}
}
