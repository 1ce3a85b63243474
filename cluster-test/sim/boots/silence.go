//go:build linux && amd64

package boots

import (
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
)

// silence is the worst that networks can do to a forming: one node starts its
// member alone, because the two that agreed with it cannot ask it, and they give up
// after a minute. One of these hears that both did and forms a cluster with the
// spares; the other hears of it only that the first has started. If that were a reason to start
// too, there would be two clusters.
func silence(b *boot) {
	all := b.add(5, 3, 5)
	for _, m := range all {
		m.want = servesOrWaits
	}
	b.start(100*time.Millisecond, all...)
	if alone, left := b.agreeing(all); alone != nil {
		hears, misses := left[0], left[1]
		b.note("%s starts alone; %s and %s agreed with it", alone.Name, hears.Name, misses.Name)
		b.mute(alone, all...)
		b.until(10*time.Second, func() bool { return alone.state().Started })
		b.cut(func(from, to int) bool { return from == alone.i || to == alone.i })
		b.mute(hears, misses)
		if alone.state().Started && !hears.state().Started && !misses.state().Started {
			roster := alone.state().Pledged()
			b.until(patience, func() bool { return hears.state().Pledged() != roster })
			b.note("%s has left the roster", hears.Name)
			b.heal()
			two := []int{alone.i, misses.i}
			b.cut(func(from, to int) bool { return slices.Contains(two, from) != slices.Contains(two, to) })
			b.sleep(10 * time.Second)
		}
	}
	b.heal()
	b.form()
}

// agreeing waits until two founders of a roster have agreed to it. It returns the
// third, and these; or nil if all had started before that was seen.
func (b *boot) agreeing(all []*machine) (last *machine, others []*machine) {
	b.until(patience, func() bool {
		ids, pledged, started := map[string]*machine{}, map[rules.Hash][]*machine{}, false
		for _, m := range all {
			s := m.state()
			ids[s.ID] = m
			started = started || s.Started
			if s.Pledge != nil {
				pledged[s.Pledged()] = append(pledged[s.Pledged()], m)
			}
		}
		for _, holders := range pledged {
			if len(holders) < 2 || started {
				continue
			}
			for _, f := range holders[0].state().Pledge.Founders {
				if m := ids[f.ID]; !slices.Contains(holders[:2], m) {
					last, others = m, holders[:2]
				}
			}
		}
		return started || last != nil
	})
	return last, others
}

// mute blocks requests from these machines to m. m can still ask them.
func (b *boot) mute(m *machine, all ...*machine) {
	b.note("nobody can ask %s", m.Name)
	asks := func(i int) bool { return slices.Contains(all, b.machines[i]) }
	b.impair(kernel.Link{Cut: true, Port: uint16(m.port + 1)}, func(from, to int) bool { return (to == m.i && asks(from)) || (from == m.i && asks(to)) })
}

// until polls until the condition holds, or the time is over.
func (b *boot) until(limit time.Duration, is func() bool) {
	for end := time.Now().Add(limit); b.err == nil && time.Now().Before(end) && !is(); {
		time.Sleep(time.Millisecond)
	}
}

// state is what the state file says, or nothing.
func (m *machine) state() rules.State {
	s, _ := bootstrap.LoadState(m.data())
	return s
}
