//go:build linux && amd64

package boots

import "time"

// blocked: two processes that come from one disk stop their member, both.
var blocked = Want{Else: []string{"id-twice", "disk-copied", "disk-old"}}

func wiped(b *boot) {
	all := b.fleet(3)
	victim := all[b.rand.IntN(3)]
	switch b.variant % 3 {
	case 0: // it ran alone before
		victim.on()
		b.sleep(time.Second)
		victim.off()
		victim.wipe()
		b.start(500*time.Millisecond, all...)
	case 1:
		b.start(100*time.Millisecond, all...)
		b.awaitFormationStep(all)
		victim.off()
		victim.wipe()
		b.sleep(time.Second)
		victim.on()
		victim.want, b.seen.Least = servesOrWaits, 2
	case 2:
		b.start(100*time.Millisecond, all...)
		b.form()
		b.write()
		victim.off()
		victim.wipe()
		victim.on()
	}
	b.form()
}

func cloned(b *boot) {
	all := b.fleet(3)
	first := all[b.rand.IntN(3)]
	if b.variant%2 == 0 { // an image of a machine that has run, on all machines
		first.on()
		b.until(patience, func() bool { return first.state().ID != "" })
		b.sleep(time.Second)
		first.off()
		for _, m := range all {
			if m != first {
				m.copyFrom(first)
			}
			m.want = blocked
		}
		b.seen.Least = 0
		b.start(500*time.Millisecond, all...)
		b.form()
		// What the problem says to do.
		for _, m := range all {
			m.want = (Want{Serves: true})
			if m != first {
				m.off()
				m.wipe()
				m.on()
			}
		}
		b.seen.Least = 3
	} else {
		b.start(100*time.Millisecond, all...)
		b.form()
		b.write()
		first.stop()
		copied := b.add(1, 3, 3)[0]
		copied.copyFrom(first)
		if b.variant%4 == 1 { // the copy finds its original, and does not start
			first.on()
			time.Sleep(5 * time.Second)
			copied.on()
			copied.want = Want{Exit: 78}
		} else {
			copied.on()
			time.Sleep(3 * time.Second)
			first.on()
			first.want, copied.want, b.seen.Least = blocked, blocked, 2
		}
	}
	b.form()
}

// majorityWiped: the remaining nodes form no cluster by themselves. A person who gives up the old
// cluster follows the problem's advice, and gets a new one.
func majorityWiped(b *boot) {
	all := b.fleet(3)
	b.start(100*time.Millisecond, all...)
	b.form()
	b.write()
	last := b.rand.IntN(3)
	for i, m := range all {
		if i != last {
			m.off()
			m.wipe()
		}
	}
	for i, m := range all {
		if i == last {
			m.want = Want{Else: []string{"no-quorum"}}
			continue
		}
		m.want = Want{Else: servesOrWaits.Else, Do: "start the missing ones"}
		m.on()
	}
	b.form()
	for _, m := range all {
		m.off()
		m.wipe()
		m.want = Want{Serves: true}
	}
	b.anew()
	b.start(100*time.Millisecond, all...)
	b.form()
}

// anew forgets a cluster that a person gave up, if there was only one.
func (b *boot) anew() {
	if broken, _ := Judge(b.seen); len(broken) == 0 {
		b.seen.Member, b.written = nil, map[string]bool{}
	}
}

// apart: at most one cluster for each join list. When they meet, both say so.
func apart(b *boot) {
	all := b.add(6, 3, 3)
	for _, m := range all[3:] {
		m.list = m.join(3, 6)
	}
	b.start(500*time.Millisecond, all...)
	b.form()
	b.write()
	for _, m := range all {
		m.want.Shows = []string{"foreign-cluster"}
	}
	bridge := all[b.rand.IntN(6)]
	bridge.stop()
	bridge.join(0, 6)
	bridge.on()
	b.form()
}
