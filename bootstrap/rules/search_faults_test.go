package rules_test

import (
	"fmt"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// wipe replaces a node by a new one at its address. The old node's answers become stale, since replacing a disk takes
// longer than a round.
func (x *search) wipe(k key, i int) key {
	s := x.slots[i]
	was := s.locals[s.hists[k.hist(i)].local]
	k.setHist(i, s.intern(hist{local: gone, answers: x.outdate(s, s.hists[k.hist(i)])}))
	heir := x.slots[s.heir]
	if heir.moved { // it keeps its disk
		k.setHist(s.heir, x.hist(heir, hist{}, x.local(heir, was.state, was.data)))
		return k
	}
	k.setHist(s.heir, x.hist(heir, hist{}, x.first(heir)))
	return k
}

// outdate returns stale copies of a node's past answers.
func (x *search) outdate(s *slot, h hist) []uint16 {
	var l []uint16
	for _, a := range h.answers {
		l = append(l, uint16(x.internStatus(s, fmt.Sprint("stale ", a), s.statuses[a], true)))
	}
	slices.Sort(l)
	return l
}

// rollBack restores a machine's disk to the node's first start. Earlier answers become stale, since a restore takes
// longer than a round.
func (x *search) rollBack(k key, i int) key {
	for j, s := range x.slots {
		h := s.hists[k.hist(j)]
		if j != i {
			k.setHist(j, s.intern(hist{local: h.local, answers: []uint16{uint16(s.locals[h.local].answer)}}))
			continue
		}
		first := rules.Begin(rules.State{ID: s.own.Advertise.ID}, "b"+string(s.letter), rules.DataNone)
		again := rules.Begin(first, bootTwo, rules.DataNone)
		k.setHist(i, x.hist(s, hist{answers: x.outdate(s, h)}, x.local(s, again, rules.DataNone)))
	}
	return k
}

// bootTwo is the boot ID of the node that comes back on an old disk.
const bootTwo = "b2"

// hadDiskFault reports whether a disk was lost or rolled back already.
func (x *search) hadDiskFault(k key) bool {
	var now [maxSlots]uint16
	for i, s := range x.slots {
		now[i] = uint16(s.hists[k.hist(i)].local)
	}
	return x.afterDiskFault(&now)
}

func (x *search) afterDiskFault(now *[maxSlots]uint16) bool {
	for i := range x.slots {
		if now[i] == gone || x.at(now, i).state.Boot == bootTwo {
			return true
		}
	}
	return false
}

// These predicates say when a node may suffer a disk fault.

// wiped: that node, at any time.
func wiped(x *search, k key, i int) bool { return x.slots[i].heir >= 0 }

// wipedBefore: a node whose roster nobody has started.
func wipedBefore(x *search, k key, i int) bool {
	l := &x.slots[i].locals[x.slots[i].hists[k.hist(i)].local]
	for j, s := range x.slots {
		if o := &s.locals[s.hists[k.hist(j)].local]; o.started && o.roster == l.roster {
			return false
		}
	}
	return wiped(x, k, i) && l.roster >= 0
}

// wipedAfter: a member of a cluster of which everybody knows.
func wipedAfter(x *search, k key, i int) bool {
	for j, s := range x.slots[:len(x.w.nodes)] {
		if o := &s.locals[s.hists[k.hist(j)].local]; (j == i && !o.member) || (!o.member && o.state.Proof == nil) {
			return false
		}
	}
	return wiped(x, k, i)
}

// rolledBackAfter: a pledged node of whose pledge everybody knows, by its counter.
func rolledBackAfter(x *search, k key, i int) bool {
	s := x.slots[i]
	l := &s.locals[s.hists[k.hist(i)].local]
	if s.letter != x.w.rollback || l.roster < 0 {
		return false
	}
	for j, o := range x.slots {
		peers := o.locals[o.hists[k.hist(j)].local].state.Peers
		if j != i && (len(peers) == 0 || peers[0].Starts != l.state.Starts) {
			return false
		}
	}
	return true
}
