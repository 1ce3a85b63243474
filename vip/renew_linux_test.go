package vip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// newGatedLAN returns a LAN whose two machines have the addresses permanently. Machine 0 has a gate for the shortest
// TTL.
func newGatedLAN(t *testing.T) (*testLAN, *machine) {
	s := newTestLAN(t, 2)
	m := must(s.open(0, "web", both, "lan0"))
	m.gate.span = span(recipes.MinLockTTL)
	m.gate.expectedRules = nil
	s.addPermanentAddresses(0)
	s.addPermanentAddresses(1)
	return s, m
}

// openGate renews the gate of machine 0 until the machine has answered the client and its own programs. It returns the
// last deadline. On a busy machine the gate may be closed for most of that time.
func (s *testLAN) openGate(g *gate) (deadline time.Time) {
	s.t.Helper()
	since := time.Now()
	defer background(func(ctx context.Context) {
		for {
			deadline = time.Now().Add(200 * time.Millisecond)
			if errors.Is(g.renew(fixedLease(deadline).Deadline), errDeadline) {
				continue // the last renewal must be in time, or it repairs nothing
			}
			if !wait.Sleep(ctx, 20*time.Millisecond) {
				return
			}
		}
	})()
	s.eventually("the gate opens", func() bool { return lan.CountDuplicates(s.watch.Since(since)) > 0 })
	for _, a := range g.addresses {
		s.eventually("the machine's programs reach the address", func() bool { return s.reachesItself(0, a) })
	}
	return // the deadline is final when the renewals have stopped
}

// A test must not set the clock. These two functions give the kernel's sets what it would find after such a jump.

// setClockBack makes the slices ahead valid, as if the clock showed a time long before the deadline.
func setClockBack(g gate) {
	for _, family := range families {
		g.send(family, buildFrame(family, 0, 0, g.span.slicesBetween(time.Now(), time.Now().Add(time.Hour))))
	}
}

// wakeFromSleep gives the element a full timeout, as if its timer had been suspended.
func wakeFromSleep(g gate) {
	g.ticket = uint32(time.Now().UnixMicro())<<4 | 1<<31
	for _, family := range families {
		g.renewFamily(family, []int64{0}, longLease().Deadline)
	}
}

// Each of the gate's two conditions closes it alone: on the device, on a second one, and for the machine's own
// programs.
func TestGate(t *testing.T) {
	s, m := newGatedLAN(t)
	check(s.Plug(0, 1))
	s.ip(0, "address add 10.98.0.11/24 dev lan1")
	for why, jump := range map[string]func(gate){"the clock was set back": setClockBack, "the machine has slept": wakeFromSleep} {
		check(m.gate.remove())
		<-time.After(time.Until(s.openGate(m.gate)))
		jump(*m.gate)
		if s.reachesItself(0, ipv4) || s.reachesItself(0, ipv6) {
			t.Errorf("%s, yet the machine's programs reach an address", why)
		}
		s.expectUnreachable(m, why)
	}
}

// Wherever in a renewal the process stops, and whenever it continues, the gate closes in time by one condition alone.
func TestStopAtEachStep(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		jump  func(gate)
		early time.Duration // how long before the deadline the process continues
	}{
		"set-back-early": {setClockBack, 10 * time.Millisecond},
		"set-back-late":  {setClockBack, 0},
		"sleep-late":     {wakeFromSleep, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newGatedLAN(t)
			check(s.Plug(0, 1))
			g, plain := m.gate, *m.gate
			const steps = 1 + 3*5 // one clock read; for each family another, and before and after two frames
			for stop := 1; stop <= steps; stop++ {
				check(g.install(true))
				g.installed = false // so the first stop is just before a commit
				deadline := time.Now().Add(200 * time.Millisecond)
				closed := func(when string) {
					<-time.After(time.Until(deadline))
					tc.jump(plain)
					if s.reachesItself(0, ipv4) {
						t.Errorf("%s at step %d, yet the machine's programs reach the address", when, stop)
					}
					s.expectUnreachable(m, fmt.Sprintf("%s at step %d", when, stop))
				}
				taken := 0
				step := func() {
					taken++
					if taken != stop {
						return
					}
					<-time.After(time.Until(deadline) - tc.early)
					if tc.early == 0 {
						closed("stopped")
					}
				}
				g.send = func(family byte, frame []byte) {
					step()
					plain.send(family, frame)
					step()
				}
				g.renew(func() time.Time { step(); return deadline })
				closed("gone on after a stop")
			}
		})
	}
}

// For each TTL and each time that is left, both conditions end before the deadline, and less than a tenth of the
// TTL before it.
func TestGateTiming(t *testing.T) {
	for ttl := recipes.MinLockTTL; ttl <= hostaddr.VirtualLifetime; ttl += 13 * time.Millisecond {
		s := span(ttl)
		if s.timeout(1) < kernelTick {
			t.Fatalf("TTL %v: the kernel could round the timeout %v to zero", ttl, s.timeout(1))
		}
		for left := time.Duration(0); left <= ttl; left += ttl / 200 {
			rung := s.rungFor(left)
			late := rung > 0 && s.ticketTTL()+s.timeout(rung)+kernelTick > left
			if late || rung >= rungs || left-s.timeout(rung) > ttl/10 {
				t.Fatalf("TTL %v, %v left: rung %d has the timeout %v", ttl, left, rung, s.timeout(rung))
			}
			now := time.Unix(1e9, int64(left)*7)
			var open time.Duration
			for _, at := range s.slicesBetween(now, now.Add(left)) {
				open = time.Unix(0, at+s.sliceLen()).Sub(now)
			}
			if open > left || left-open > ttl/10 {
				t.Fatalf("TTL %v, %v left: the slices last for %v", ttl, left, open)
			}
		}
	}
}

// commits returns a number that grows with each commit of nftables.
func commits(g *gate) uint32 {
	resp := must(g.conn.Execute(g.request(unix.AF_UNSPEC, unix.NFT_MSG_GETGEN)))
	return binary.BigEndian.Uint32(parseAttrs(resp[0].Data[4:])[unix.NFTA_GEN_ID])
}

// A renewal commits nothing, also after another program's commit, and when a starved process misses its tickets.
func TestNoCommits(t *testing.T) {
	s := newTestLAN(t, 1)
	s.ip(0, "link set lo down")
	term := &term{machine: must(s.open(0, "web", both, ""))}
	g, plain := term.gate, *term.gate
	check(term.renew(longLease()))
	plain.table = "other"
	before := commits(g)
	check(plain.block())
	check(plain.remove())
	for range 20 {
		check(term.renew(longLease()))
	}
	confirmations := 0
	g.send = func(family byte, frame []byte) {
		if frame[rungOffset] > 0 {
			confirmations++
			if confirmations == 1 {
				<-time.After(2 * g.span.ticketTTL())
			}
		}
		plain.send(family, frame)
	}
	check(term.renew(longLease()))
	if n := commits(g) - before - 2; n != 0 || confirmations <= len(families) {
		t.Errorf("%d commits; %d confirmations, one of which was void", n, confirmations)
	}
	s.holder(-1, lan.Ping)
}

// A holder whose gate cannot be renewed steps down.
func TestLostFrames(t *testing.T) {
	testenv.Long(t)
	_, m := newGatedLAN(t)
	m.gate.send = func(byte, []byte) {}
	if err := (&term{machine: m}).renew(longLease()); !errors.Is(err, errNoFrames) {
		t.Errorf("the renewal returns %v", err)
	}
}

// When the clock is set back, the deadline's date moves back too. The slices after it must go, or a sleep could
// outlast the lease.
func TestDeadlineMovesBack(t *testing.T) {
	s, m := newGatedLAN(t)
	m.gate.span = span(2 * time.Second)
	check(m.gate.renew(longLease().Deadline))
	<-time.After(time.Until(s.openGate(m.gate)))
	wakeFromSleep(*m.gate)
	s.expectUnreachable(m, "the deadline has passed")
}

// A firewall may give the gate's mark to any user's packet. Such a packet renews nothing.
func TestOrdinaryPacket(t *testing.T) {
	s, m := newGatedLAN(t)
	check(m.gate.install(false))
	const ticket, headers = 1000, 28
	s.Machines[0].Do(func() {
		fd := must(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0))
		defer unix.Close(fd)
		check(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(m.gate.mark)))
		check(unix.Sendto(fd, buildFrame(unix.NFPROTO_INET, 0, ticket, []int64{0})[headers:], 0, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: 9}))
		if m.gate.awaitTicket(unix.NFPROTO_INET, ticket) {
			t.Error("the gate has taken a UDP packet for an offer")
		}
	})
}

// nft runs commands of the program nft on machine 0.
func (s *testLAN) nft(commands string) string {
	s.t.Helper()
	cmd := exec.Command("nft", "-f", "-")
	if cmd.Err != nil {
		s.t.Skip(cmd.Err)
	}
	cmd.Stdin = strings.NewReader(commands + "\n")
	var out []byte
	var err error
	s.Machines[0].Do(func() { out, err = cmd.CombinedOutput() })
	if err != nil {
		s.t.Fatalf("nft: %v: %.2000s", err, out)
	}
	return string(out)
}

// Whatever an administrator does to the firewall, the next renewal opens the gate, and it closes in time.
func TestFirewallChanges(t *testing.T) {
	testenv.Long(t)
	s, m := newGatedLAN(t)
	s.openGate(m.gate)
	saved := s.nft("list ruleset")
	for _, change := range []string{
		"flush ruleset",
		"flush ruleset\n" + saved,
		saved,
		"flush chain netdev quorate-vip-web out",
		"insert rule netdev quorate-vip-web gate accept",
		"flush set inet quorate-vip-web slices",
		"add table netdev quorate-vip-web { flags dormant; }",
	} {
		s.nft(change)
		s.openGate(m.gate)
		afterRepair := commits(m.gate)
		<-time.After(time.Until(s.openGate(m.gate)))
		s.expectUnreachable(m, fmt.Sprintf("the deadline has passed after %.60q", change))
		if commits(m.gate) != afterRepair {
			t.Errorf("the commits continue after %.60q", change)
		}
	}
	s.nft("flush ruleset\n" + saved)
	s.expectUnreachable(m, "an open gate was saved, and is loaded after its deadline")

	// nft has rounded the slices and their mask, so they match by chance. Here they always do.
	lookups := regexp.MustCompile(`meta time & "[^"]*" (== )?@slices .*accept`)
	if !lookups.MatchString(saved) {
		t.Skip("this nft lists the gate in another form")
	}
	s.nft("flush ruleset\n" + lookups.ReplaceAllString(saved, "accept"))
	s.expectUnreachable(m, "a gate with rounded times was loaded")
}
