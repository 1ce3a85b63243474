package rules_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// formedOf returns a world of n machines. The first are the founders, and the others want to join.
func formedOf(n, founders int, want uint8) memberWorld {
	w := memberWorld{n: n, want: want}
	var l []entry
	for i := range n {
		b := machine{up: true, node: uint8(i + 1), addr: uint8(i + 1), cluster: true}
		if i < founders {
			b.cluster = false
			b.founder = true
			b.started = true
			b.member = true
			b.data = 2
			b.id = founding + b.node
			l = append(l, entry{b.id, b.node, b.addr, false})
		}
		w.machines[i] = b
	}
	w.lists = [][]entry{l}
	allNodes.form(founders)
	return w
}

// withSpentIDs returns a cluster of five in which e has spent two raft IDs: 5, which voted, and 7. c returns with a
// stale list in which 5 votes, and the voter d with one in which 5 is a learner. Lists that no member has are omitted.
func withSpentIDs() memberWorld {
	w := formedOf(6, 4, 5)
	w.key = 5
	in := func(i int, id uint8) {
		w.machines[i].data = 2
		w.machines[i].id = id
		w.machines[i].high = id
	}
	for i := range 6 {
		w.machines[i].ver = 3
	}
	in(5, 6)
	w.machines[5].started, w.machines[5].member = true, true
	w.machines[2].ver, w.machines[3].ver = 1, 0
	w.machines[4].high, w.machines[4].ver = 7, 0
	const a, b, c, d, e, f = 1, 2, 3, 4, 5, 6
	old := []entry{{founding + a, a, a, false}, {founding + b, b, b, false}, {founding + c, c, c, false}, {founding + d, d, d, false}}
	now := []entry{old[0], old[1], {6, f, f, false}, old[3]}
	w.lists = [][]entry{append(slices.Clip(old), entry{5, e, e, true}), append(slices.Clip(old), entry{5, e, e, false}), now,
		append(slices.Clip(now), entry{7, e, e, true})}
	w.next = 7
	return w
}

// lateFounder is a cluster of three of which c never started: it holds the pledge.
func lateFounder(n int) memberWorld {
	w := formedOf(n, 3, 3)
	w.machines[2].started = false
	w.machines[2].member = false
	w.machines[2].data = 0
	w.machines[2].id = 0
	return w
}

// grown returns a former single-node cluster, with data, and n-1 empty nodes that join it.
func grown(n int) memberWorld {
	w := formedOf(n, 1, uint8(n))
	w.machines[0].founder, w.machines[0].cluster = false, true
	for i := range n {
		w.machines[i].joins = true
	}
	for i := 1; i < n; i++ {
		w.machines[i].cluster = false
	}
	return w
}

// shrinking returns a three-node cluster in which two nodes are reconfigured for one voter. The third keeps its old
// configuration.
func shrinking() memberWorld {
	w := formedOf(3, 3, 1)
	w.machines[2].want = 3
	return w
}

var changingWorlds = []struct {
	name  string
	begin func() memberWorld
	events
}{
	{"1 of 2 boxes", func() memberWorld { return formedOf(2, 1, 3) }, events{wipes: 1, lists: 7, late: true, links: true}},
	{"2 boxes formed it, 1 is to vote", func() memberWorld { return formedOf(2, 2, 1) }, events{wipes: 1, lists: 7, late: true, links: true, torn: true}},
	{"3 of 5 formed it, 1 is to vote", func() memberWorld { return formedOf(5, 3, 1) }, events{lists: 5, late: true}},
	{"1 grows to 3", func() memberWorld { return formedOf(3, 1, 3) }, events{lists: 6, late: true, torn: true}},
	{"3, one disk lost", func() memberWorld { return formedOf(3, 3, 3) }, events{wipes: 1, lists: 6, links: true, torn: true}},
	{"3, two disks lost, late steps", func() memberWorld { return formedOf(3, 3, 3) }, events{wipes: 2, lists: 6, late: true}},
	{"3 and a spare, one disk lost", func() memberWorld { return formedOf(4, 3, 3) }, events{wipes: 1, lists: 6, late: true}},
	{"3 and a spare, links", func() memberWorld { return formedOf(4, 3, 3) }, events{lists: 5, links: true}},
	{"3 and a spare, addresses change", func() memberWorld { return formedOf(4, 3, 3) }, events{moves: 2, lists: 6}},
	{"3 and a spare, one cannot run", func() memberWorld { return formedOf(4, 3, 3) }, events{stuck: true, lists: 6}},
	{"3, one leaves", func() memberWorld { return formedOf(3, 3, 3) }, events{leave: true, lists: 6, late: true}},
	{"3 and a spare, one leaves", func() memberWorld { return formedOf(4, 3, 3) }, events{leave: true, lists: 5, late: true}},
	{"voters 3, 1, 3", func() memberWorld { return formedOf(3, 3, 3) }, events{resizes: 2, wants: []uint8{1, 3}, lists: 8}},
	{"3, one gives its data up", func() memberWorld { return formedOf(3, 3, 3) }, events{discards: true, lists: 6, torn: true}},
	{"3 and a spare, one gives its data up", func() memberWorld { return formedOf(4, 3, 3) }, events{discards: true, lists: 5, links: true}},
	{"old disks, two IDs spent", withSpentIDs, events{lists: 6, torn: true}},
	{"voters 3, 5, 3", func() memberWorld { return formedOf(5, 3, 3) }, events{resizes: 2, wants: []uint8{5, 3}, lists: 7}},
	{"a single node grows to 3", func() memberWorld { return grown(3) }, events{lists: 6, late: true, torn: true}},
	{"3 become 2", shrinking, events{leave: true, lists: 6, late: true}},
	{"a founder comes late", func() memberWorld { return lateFounder(3) }, events{lists: 6, torn: true, late: true}},
	{"a founder comes late, and a spare", func() memberWorld { return lateFounder(4) }, events{lists: 5, wipes: 1, torn: true}},
	{"names, one disk lost", func() memberWorld { return formedOf(3, 3, 3) }, events{names: true, wipes: 1, lists: 6, links: true, torn: true}},
	{"names, two disks lost, late steps", func() memberWorld { return formedOf(3, 3, 3) }, events{names: true, wipes: 2, lists: 6, late: true}},
	{"names and a spare, one disk lost", func() memberWorld { return formedOf(4, 3, 3) }, events{names: true, wipes: 1, lists: 6, late: true}},
	{"names, voters 3, 5, 3", func() memberWorld { return formedOf(5, 3, 3) }, events{names: true, resizes: 2, wants: []uint8{5, 3}, lists: 7}},
}

// TestSearchMembers explores membership changes breadth first, with the real Decide, Apply and Govern. It fails on
// split brain, on a step that costs the quorum, and if the cluster does not converge to the wanted voters.
// QUORATE_SEARCH bounds the states of each world; "all" has no bound.
func TestSearchMembers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	limit := maxStates(t, 4000)
	for _, w := range changingWorlds {
		t.Run(w.name, func(t *testing.T) {
			w.limit, allNodes.names = limit, w.names
			x := explore(w.begin(), &w.events)
			t.Logf("%d states, %d calls, plans %v, steps %v", x.states, allNodes.calls, allNodes.kinds, allNodes.steps)
			allNodes.calls = 0
			for _, bad := range x.bad {
				t.Error(bad)
			}
		})
	}
}

type explored struct {
	states int
	bad    map[string]string // by kind
}

func explore(start memberWorld, r *events) explored {
	type node struct {
		w    memberWorld
		from int
		what string
	}
	list := []node{{start.normalize(), -1, "begins"}}
	seen := map[string]bool{list[0].w.text(): true}
	x := explored{bad: map[string]string{}}
	report := func(kind string, at int, what string) {
		if x.bad[kind] != "" {
			return
		}
		end := list[at].w.String()
		var l []string
		for ; at >= 0; at = list[at].from {
			l = append(l, list[at].what)
		}
		slices.Reverse(l)
		x.bad[kind] = fmt.Sprintf("%s:\n   %s\n   %s\n%s", kind, strings.Join(l, "\n   "), what, end)
	}
	ended := map[string]bool{}
	for at := 0; at < len(list) && (r.limit == 0 || len(list) < r.limit); at++ {
		w := list[at].w
		if w.hasSplitBrain() {
			report("two leaders", at, "")
		}
		e := w.withoutFaults()
		if k := e.text(); !ended[k] {
			ended[k] = true
			if why := e.checkConvergence(); why != "" {
				report("no convergence", at, why)
			}
		}
		for _, f := range allNodes.successors(&w, r) {
			switch {
			case f.own && w.isRecoverable() && !f.w.isRecoverable():
				report("own step loses the cluster", at, f.what)
			case f.own && w.hasQuorum() && !f.w.hasQuorum():
				report("own step stops the cluster", at, f.what)
			case !f.own && strings.Contains(f.what, "takes effect") && w.isRecoverable() && !f.w.isRecoverable():
				report("late step loses the cluster", at, f.what)
			}
			n := f.w.normalize()
			if k := n.text(); !seen[k] {
				seen[k] = true
				list = append(list, node{n, at, f.what})
			}
		}
	}
	x.states = len(list)
	return x
}

// withoutFaults returns the world with all machines up, none leaving, and no further faults.
func (w memberWorld) withoutFaults() memberWorld {
	w.late = nil
	w.wipes = 0
	w.resizes = 0
	w.moves = 0
	for i := range w.n {
		w.machines[i].up = true
		w.machines[i].left = false
		w.machines[i].want = 0
	}
	return w
}

// checkConvergence runs all nodes to a fixed point, and returns any violation.
func (w memberWorld) checkConvergence() string {
	if !w.isRecoverable() {
		return ""
	}
	calm := events{lists: 1 << 20, calm: true}
	var last []string
	for range 200 {
		l := allNodes.successors(&w, &calm)
		if len(l) == 0 {
			return w.finished()
		}
		w = l[0].w.normalize()
		last = append(last, l[0].what)
	}
	return "does not converge: " + strings.Join(last[len(last)-12:], "; ")
}

func (w *memberWorld) finished() string {
	v := votersOf(w.list())
	learners := len(w.list()) - v
	want := min(int(w.want), w.n)
	run := w.intactVoters(true)
	if slices.ContainsFunc(w.machines[:], func(b machine) bool { return b.stuck }) {
		if run != min(int(w.want), w.n-1) {
			return fmt.Sprintf("ends with %d voters that run\n%s", run, w)
		}
		return ""
	}
	switch {
	case run < v:
		return "ends with a voter that is not running\n" + w.String()
	case v == want && learners == int(b2u(w.n > v)): // plus a learner if there is a spare machine
	case want%2 == 0 && int(w.want) > w.n && ((v == want-1 && learners == 1) || v == want): // two machines: a voter and a learner, or two of three voters
	default:
		return fmt.Sprintf("ends with %d voters and %d learners\n%s", v, learners, w)
	}
	return ""
}
