package rules_test

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
)

// checkConvergence runs all nodes in turn from state k without faults, and returns any violation.
//
// Exactly one cluster must result, with all its founders and known to all other nodes. After a wipe that may need an
// operator, but a node that aborted a live roster alone must still not be stuck.
func (x *search) checkConvergence(k key) string {
	var now [maxSlots]uint16
	for i, s := range x.slots {
		now[i] = uint16(s.hists[k.hist(i)].local)
	}
	bad, ok := x.converged[now]
	if !ok {
		bad = x.converge(now)
		x.converged[now] = bad
	}
	return bad
}

func (x *search) converge(now [maxSlots]uint16) string {
	x.repaired = x.w.dns != nil || x.w.twin != ""
	defer func() { x.repaired = false }()
	var trapped []int // slots
	start := now
	for i := range x.slots {
		if l := x.at(&now, i); l.aborted && !l.started && x.started(&now, l.roster) >= rules.Quorum(x.rosters[l.roster].Voters) {
			trapped = append(trapped, i)
			x.traps++
		}
	}
	for round := 0; ; round++ {
		before := now
		for i := range x.slots {
			x.turn(&now, i)
		}
		if now == before {
			break
		}
		if round == 100 {
			return "does not converge:\n" + x.nowText(&start) + "becomes\n" + x.nowText(&now)
		}
	}
	for _, i := range trapped {
		if l := x.at(&now, i); !l.started && l.roster == x.at(&start, i).roster {
			return fmt.Sprintf("the trap: %c can never leave its roster, which lives:\n%s", x.slots[i].letter, x.nowText(&start))
		}
	}
	if x.w.moves == "" && x.afterDiskFault(&now) { // a move loses nothing
		return ""
	}
	return x.unfinished(&start, &now)
}

func (x *search) at(now *[maxSlots]uint16, i int) *local { return &x.slots[i].locals[now[i]] }

// started is how many nodes have started that roster.
func (x *search) started(now *[maxSlots]uint16, roster int) int {
	n := 0
	for i := range x.slots {
		if l := x.at(now, i); l.started && l.roster == roster {
			n++
		}
	}
	return n
}

// turn lets one node act, with everybody's current answer.
func (x *search) turn(now *[maxSlots]uint16, i int) {
	if now[i] < firstLocal {
		return
	}
	m := move{slot: i, silent: true}
	for j := range x.slots {
		if j != i && now[j] >= firstLocal {
			m.seen[j] = uint16(x.at(now, j).answer)
		}
	}
	l := x.at(now, i)
	m.ready = l.started && !l.member && l.data == rules.DataPresent && x.started(now, l.roster) >= rules.Quorum(x.rosters[l.roster].Voters)
	s := x.slots[i]
	out := &s.outcomes[x.outcome(s, int(now[i]), &m)]
	now[i] = uint16(out.next[len(out.next)-1])
}

// unfinished returns a violation unless there is one cluster, known to all nodes.
func (x *search) unfinished(start, now *[maxSlots]uint16) string {
	roster := -1
	for i := range x.slots {
		if l := x.at(now, i); l.member {
			roster = l.roster
		}
	}
	for i := range x.slots {
		l := x.at(now, i)
		switch {
		case now[i] < firstLocal:
		case l.member && l.roster == roster:
		case roster >= 0 && l.state.TargetCluster == x.rosters[roster].Hash(): // it is joining
		default:
			return "no convergence:\n" + x.nowText(start) + "ends as\n" + x.nowText(now)
		}
	}
	return ""
}

func (x *search) nowText(now *[maxSlots]uint16) string {
	var b strings.Builder
	for i, s := range x.slots {
		switch now[i] {
		case absent:
		case gone:
			fmt.Fprintf(&b, "     %c: gone\n", s.letter)
		default:
			fmt.Fprintf(&b, "     %c: %s\n", s.letter, x.stateText(&x.at(now, i).state))
		}
	}
	return b.String()
}
