//go:build linux

package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
)

const subnet = "10.9.0.%d/24 brd +"

// boxes returns three machines without any configuration, on a network without a router.
func (l *lab) boxes() (a, b, c *machine) {
	ms := l.blank("box1", "box2", "box3")
	for _, m := range ms {
		m.plug(subnet)
	}
	return ms[0], ms[1], ms[2]
}

// plug gives the box a new address of that form in place of its own.
func (m *machine) plug(form string) {
	m.lab.last = m.lab.last.Next()
	addr := fmt.Sprintf(form, m.lab.last.As4()[3]%250+2)
	m.addr = netip.MustParsePrefix(strings.Fields(addr)[0]).Addr()
	ip(m.ns, "addr flush dev e0 scope global", "addr add "+addr+" dev e0")
}

// on switches the boxes on, and waits until their daemons have started.
func on(all ...*machine) {
	start(all...)
	for _, m := range all {
		m.status("its start", func(s node.Status) bool { return s.Phase != node.Starting })
	}
}

// inOrder waits until exactly these boxes are members, each at its present address, and none has a problem.
func inOrder(all ...*machine) {
	for _, b := range all {
		b.status("all are members", func(s node.Status) bool {
			roles := map[string]int{}
			for _, m := range s.Members {
				if !slices.ContainsFunc(all, func(x *machine) bool {
					return m.Name == x.host && strings.Contains(strings.ReplaceAll(m.PeerURL, "]", ""), x.addr.String()+":")
				}) {
					return false
				}
				roles[m.Role]++
			}
			return s.Quorum && len(s.Problems) == 0 && (roles["voter"] == len(all) || (len(all) == 2 && roles["voter"] == 1 && roles["learner"] == 1))
		})
	}
}

// pair makes b join a, and waits until b has written.
func pair(a, b *machine) {
	b.must("accept", a.must("invite"), "--give-up-data")
	b.write("of " + b.host)
}

// takeOver repeats the command until the box accepts that the other one is lost.
func (m *machine) takeOver(lost *machine) {
	m.lab.until(m.host+" takes over", func(context.Context) error {
		_, err := m.run("take-over", "--lost", lost.host)
		return err
	})
}

// firstWrite measures from typing the code to the first write on the second box.
func firstWrite(l *lab) {
	var took []time.Duration
	for range max(*rounds, 1) {
		a, b, _ := l.boxes()
		on(a, b)
		a.write("of a")
		b.write("of b")
		code := a.must("invite")
		a.reads("of a") // a person needs longer to carry the code over
		begin := time.Now()
		b.must("accept", code, "--give-up-data")
		b.write("of both")
		took = append(took, time.Since(begin))
		a.reads("of both")
	}
	slices.Sort(took)
	fmt.Printf("   from the code to the first write on the second box, %d rounds: p50 %.2f s, most %.2f s; target 2 s\n", len(took), took[len(took)/2].Seconds(), took[len(took)-1].Seconds())
}

// three lets the copy invite the third box, and then replaces that by one with a new image.
func three(l *lab) {
	a, b, c := l.boxes()
	on(a, b, c)
	pair(a, b)
	inOrder(a, b)
	timed("three votes", func() { pair(b, c); inOrder(a, b, c) })
	end(syscall.SIGKILL, c)
	c.wipe()
	on(c)
	timed("a box with a new image has its place", func() { pair(a, c); inOrder(a, b, c) })
}

// burnt lets the copy go on without the voter, run as a single node, and invite a replacement.
func burnt(l *lab) {
	a, b, c := l.boxes()
	on(a, b, c)
	pair(a, b)
	inOrder(a, b)
	end(syscall.SIGKILL, a)
	b.takeOver(a)
	b.write("alone")
	b.must("unpair")
	b.reads("alone")
	pair(b, c)
	inOrder(b, c)
}

// addresses gives running boxes new addresses, and then all while they are off.
func addresses(l *lab) {
	a, b, c := l.boxes()
	on(a, b, c)
	pair(a, b)
	inOrder(a, b)
	moved := func(what string, all []*machine, which ...*machine) {
		timed(what, func() {
			for _, x := range which {
				x.plug(subnet)
			}
			for _, x := range all {
				x.write(what)
			}
		})
		inOrder(all...)
	}
	moved("the copy has a new address, all have written", []*machine{a, b}, b)
	moved("the voter has a new address, all have written", []*machine{a, b}, a)
	pair(a, c)
	inOrder(a, b, c)
	moved("one of three has a new address, all have written", []*machine{a, b, c}, a)
	moved("three have new addresses, all have written", []*machine{a, b, c}, a, b, c)
	end(syscall.SIGKILL, a, b, c)
	for _, x := range []*machine{a, b, c} {
		x.plug("10.8.0.%d/24 brd +")
	}
	timed("three start on another network, one has written", func() { on(a, b, c); a.write("moved") })
	inOrder(a, b, c)
}

// noCable lets a box invite before it has an address, and start without one.
func noCable(l *lab) {
	a, b, _ := l.boxes()
	a.unplug()
	on(a, b)
	code := a.must("invite")
	a.write("unplugged")
	a.plug(subnet)
	a.status("its address", func(s node.Status) bool { return s.Quorum && strings.Contains(s.Members[0].PeerURL, a.addr.String()) })
	b.must("accept", code)
	inOrder(a, b)
	end(syscall.SIGKILL, b)
	b.unplug()
	on(b)
	b.plug(subnet)
	inOrder(a, b)

	// Without its cable, the box has only the address of a bridge for containers.
	ip(b.ns, "link add containers type bridge", "link set containers up", "addr add 172.17.0.1/16 dev containers")
	defer ip(b.ns, "link del containers")
	b.unplug()
	b.status("the bridge's address", func(s node.Status) bool {
		return slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.Self && strings.HasPrefix(m.Address, "172.") })
	})
	b.plug(subnet)
	timed("the cable is back, the box has written", func() { b.write("again") })
	inOrder(a, b)
}

// lateAddress boots a voter after a take-over. Its address comes late, and the other box becomes reachable later still.
// The voter must accept no write meanwhile, and must then join the other box.
func lateAddress(l *lab) {
	a, b, _ := l.boxes()
	on(a, b)
	pair(a, b)
	inOrder(a, b)
	end(syscall.SIGKILL, a)
	b.takeOver(a)
	b.write("after the take-over")

	refuses := func(when string) {
		if _, err := a.run("kv", "put", "stale", "1", "--timeout", "5s"); err == nil {
			fail("the lost voter accepted a write %s", when)
		}
	}
	a.unplug()
	ip(b.ns, "link set e0 down")
	defer ip(b.ns, "link set e0 up")
	a.booted = true
	defer func() { a.booted = false }()
	on(a)
	refuses("without an address")
	a.plug(subnet)
	refuses("once it had an address")
	ip(b.ns, "link set e0 up")
	inOrder(a, b)
	a.reads("after the take-over")
}

// twoNetworks has an inviter whose default route leads to a network that the other box is not on.
func twoNetworks(l *lab) {
	a, b, _ := l.boxes()
	ip(a.ns, "link add wan type veth peer name wan1", "link set wan up", "link set wan1 up", "addr add 10.7.0.2/24 brd + dev wan", "route add default via 10.7.0.1")
	defer ip(a.ns, "link del wan")
	on(a, b)
	timed("paired", func() { pair(a, b) })
	inOrder(a, b)
	end(syscall.SIGKILL, a, b)
	on(a, b)
	inOrder(a, b)
}

func ipv6(l *lab) {
	a, b, _ := l.boxes()
	for _, x := range []*machine{a, b} {
		x.plug("fd09::%d/64 nodad")
	}
	on(a, b)
	timed("paired", func() { pair(a, b) })
	inOrder(a, b)
}

// link pairs boxes that no broadcast joins. Then the inviter dies, and the other box gets its data back.
func link(l *lab) {
	a, b, _ := l.boxes()
	a.plug("10.9.0.%d/32")
	b.plug("10.8.0.%d/32")
	ip(a.ns, "route add "+b.addr.String()+" dev e0", "addr flush dev e0 scope link")
	ip(b.ns, "route add "+a.addr.String()+" dev e0", "addr flush dev e0 scope link")
	on(a, b)
	b.write("of b")
	i, err := node.Remote{Socket: a.socket()}.Invite(l.ctx)
	must(err)
	if _, err := b.run("accept", i.Code, "--give-up-data"); err == nil || !strings.Contains(err.Error(), "use its link") {
		fail("with the code alone: %v", err)
	}
	b.must("accept", i.Link, "--give-up-data")
	b.write("of both")
	end(syscall.SIGKILL, a)
	b.status("no leader", func(s node.Status) bool { return !s.Quorum })
	b.must("unpair")
	b.reads("of b")
}

// leftBehind moves the members to a network that a proxy node lacks. That node then uses each kind of call.
func leftBehind(l *lab) {
	all := l.blank("box1", "box2", "box3", "box4", "box5")
	for _, m := range all {
		m.plug(subnet)
	}
	on(all...)
	members, proxy := all[:4], all[4]
	for _, m := range all[1:] {
		pair(all[0], m)
		settled(m)
	}
	vote(members[:3]...)
	proxy.status("it is a proxy node", func(s node.Status) bool { return s.ServedBy != "" && len(s.Problems) == 0 })
	var former []netip.Addr
	for _, m := range members {
		former = append(former, m.addr)
		m.plug("10.8.0.%d/24 brd +")
	}
	timed("the voters have moved", func() { vote(members[:3]...) })
	// Each member gets its former address again, for TCP with the proxy node only. A paired node advertises the source
	// of the route to its first known peer, which may be the proxy node, so that route keeps the new address.
	for i, m := range members {
		route := "route add " + proxy.addr.String() + " dev e0 src "
		ip(m.ns, route+m.addr.String(), "addr add "+former[i].String()+"/32 dev e0",
			route+former[i].String()+" table 100", "rule add ipproto tcp lookup 100")
	}
	proxy.shows("advertise-unreachable")
	proxy.write("after the move")
	timed("the proxy node has held the maintenance lock", func() {
		proxy.must("maintenance", "lock", "--timeout", "50s")
		if _, err := members[0].run("maintenance", "lock", "--timeout", "2s"); err == nil {
			fail("two machines hold the maintenance lock")
		}
		proxy.must("maintenance", "unlock", "--timeout", "50s")
	})
	for _, m := range []*machine{proxy, members[0]} {
		timed(m.host+" has changed the secret", func() { m.must("secret", "change") })
		proxy.write("after " + m.host + " has changed the secret")
	}
	end(syscall.SIGKILL, proxy)
	on(proxy)
	proxy.write("after its restart")
}
