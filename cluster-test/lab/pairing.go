//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/node"
)

var scenes = []struct {
	name string
	play func(*lab)
}{
	{"figure", figure},
	{"three", three},
	{"burnt", burnt},
	{"addresses", addresses},
	{"no-cable", noCable},
	{"two-networks", twoNetworks},
	{"ipv6", ipv6},
	{"link", link},
}

// pair makes b join a, and waits until b has written.
func pair(a, b *box) {
	b.must("accept", a.must("invite"), "--give-up-data")
	b.write("of " + b.name)
}

// figure measures from typing the code to the first write on the second box.
func figure(l *lab) {
	var took []time.Duration
	for range max(*rounds, 1) {
		a, b, _ := l.boxes()
		on(a, b)
		a.write("of a")
		b.write("of b")
		code := a.must("invite")
		a.read() // a person needs longer to carry the code over
		begin := time.Now()
		b.must("accept", code, "--give-up-data")
		b.write("of both")
		took = append(took, time.Since(begin))
		if got := a.read(); got != "of both" {
			fail("box1 reads %q", got)
		}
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
	off(c)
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
	off(a)
	l.until("box2 takes over", func(context.Context) error {
		_, err := b.run("take-over", "--lost", a.name)
		return err
	})
	b.write("alone")
	b.must("unpair")
	if got := b.read(); got != "alone" {
		fail("after unpair box2 reads %q", got)
	}
	pair(b, c)
	inOrder(b, c)
}

// addresses gives running boxes new addresses, and then all while they are off.
func addresses(l *lab) {
	a, b, c := l.boxes()
	on(a, b, c)
	pair(a, b)
	inOrder(a, b)
	moved := func(what string, all []*box, which ...*box) {
		timed(what, func() {
			for _, x := range which {
				x.move("10.9.0.%d/24 brd +")
			}
			for _, x := range all {
				x.write(what)
			}
		})
		inOrder(all...)
	}
	moved("the copy has a new address, all have written", []*box{a, b}, b)
	moved("the voter has a new address, all have written", []*box{a, b}, a)
	pair(a, c)
	inOrder(a, b, c)
	moved("one of three has a new address, all have written", l.all, a)
	moved("three have new addresses, all have written", l.all, a, b, c)
	off(a, b, c)
	for _, x := range l.all {
		x.move("10.8.0.%d/24 brd +")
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
	a.move("10.9.0.%d/24 brd +")
	a.status("its address", func(s node.Status) bool { return s.Quorum && strings.Contains(s.Members[0].PeerURL, a.addr) })
	b.must("accept", code)
	inOrder(a, b)
	off(b)
	b.unplug()
	on(b)
	b.move("10.9.0.%d/24 brd +")
	inOrder(a, b)

	// Without its cable, the box has only the address of a bridge for containers.
	ip(b.name, "link add containers type bridge", "link set containers up", "addr add 172.17.0.1/16 dev containers")
	defer ip(b.name, "link del containers")
	b.unplug()
	b.status("the bridge's address", func(s node.Status) bool {
		return slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.Self && strings.HasPrefix(m.Address, "172.") })
	})
	b.move("10.9.0.%d/24 brd +")
	timed("the cable is back, the box has written", func() { b.write("again") })
	inOrder(a, b)
}

// twoNetworks has an inviter whose default route leads to a network that the other box is not on.
func twoNetworks(l *lab) {
	a, b, _ := l.boxes()
	ip(a.name, "link add wan type veth peer name wan1", "link set wan up", "link set wan1 up", "addr add 10.7.0.2/24 brd + dev wan", "route add default via 10.7.0.1")
	defer ip(a.name, "link del wan")
	on(a, b)
	timed("paired", func() { pair(a, b) })
	inOrder(a, b)
	off(a, b)
	on(a, b)
	inOrder(a, b)
}

func ipv6(l *lab) {
	a, b, _ := l.boxes()
	for _, x := range []*box{a, b} {
		x.move("fd09::%d/64 nodad")
	}
	on(a, b)
	timed("paired", func() { pair(a, b) })
	inOrder(a, b)
}

// link pairs boxes that no broadcast joins. Then the inviter dies, and the other box gets its data back.
func link(l *lab) {
	a, b, _ := l.boxes()
	a.move("10.9.0.%d/32")
	b.move("10.8.0.%d/32")
	ip(a.name, "route add "+b.addr+" dev e0", "addr flush dev e0 scope link")
	ip(b.name, "route add "+a.addr+" dev e0", "addr flush dev e0 scope link")
	on(a, b)
	b.write("of b")
	i, err := a.remote().Invite(l.ctx)
	must(err)
	if _, err := b.run("accept", i.Code, "--give-up-data"); err == nil || !strings.Contains(err.Error(), "use its link") {
		fail("with the code alone: %v", err)
	}
	b.must("accept", i.Link, "--give-up-data")
	b.write("of both")
	off(a)
	b.status("no leader", func(s node.Status) bool { return !s.Quorum })
	b.must("unpair")
	if got := b.read(); got != "of b" {
		fail("after unpair box2 reads %q", got)
	}
}
