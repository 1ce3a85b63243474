package rules_test

import (
	"fmt"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The membership search models machines that crash, restart, lose their disks, move and are partitioned, and leaders
// whose steps are delayed. Nodes and leaders run the real Decide, Apply and Govern. Only raft and etcd's member list
// are modelled.

const (
	maxMachines = 6
	founding    = 100 // raft IDs of founders begin here, above all that are given later
	heirOf      = 8   // a wiped machine is another node
)

// machine is one machine and what is on its disk.
type machine struct {
	up, stuck  bool // stuck: it answers, and its member cannot run
	moved      bool // it had another address before
	joins      bool // start_alone: without data it forms nothing
	node, addr uint8
	want       uint8 // configured voters, if different from memberWorld.want

	// The node's state, as far as it matters here; see state.
	founder, started, member, cluster, discard, left, aborted bool
	high                                                      uint8 // State.RaftID

	// The member directory.
	data uint8 // 0: none; 1: empty log, so it grants any vote; 2: complete
	id   uint8 // raft ID of the member in it
	ver  uint8 // the newest list that is in its log
}

type entry struct {
	id, node, addr uint8
	learner        bool
}

type delayedStep struct {
	step rules.Step
	by   uint8
}

// memberWorld is a state of the world.
type memberWorld struct {
	machines [maxMachines]machine
	n        int
	lists    [][]entry // member list versions, oldest first; the last is current
	next     uint8     // the last raft ID that was given
	key      uint8     // voters, as the key in etcd says; 0: no key
	want     uint8     // voters, as configured everywhere
	wipes    uint8
	moves    uint8
	resizes  uint8        // changes of want
	late     *delayedStep // a step of a leader that may still take effect
}

func (w *memberWorld) list() []entry { return w.lists[len(w.lists)-1] }

func (w memberWorld) clone() memberWorld {
	w.lists = slices.Clone(w.lists)
	return w
}

func votersOf(l []entry) int {
	n := 0
	for _, e := range l {
		if !e.learner {
			n++
		}
	}
	return n
}

// holder is the machine that has the member of that ID on its disk, or -1.
func (w *memberWorld) holder(id uint8) int {
	for i := range w.n {
		if w.machines[i].id == id && w.machines[i].data > 0 {
			return i
		}
	}
	return -1
}

func (w *memberWorld) at(id uint8) int {
	return slices.IndexFunc(w.list(), func(e entry) bool { return e.id == id })
}

// intactVoters is how many voters of the current list have their data, and run if up.
func (w *memberWorld) intactVoters(up bool) int {
	n := 0
	for _, e := range w.list() {
		if i := w.holder(e.id); !e.learner && i >= 0 && w.machines[i].data == 2 && ((w.machines[i].up && !w.machines[i].stuck) || !up) {
			n++
		}
	}
	return n
}

// hasQuorumWithout reports whether a majority of all voters runs beside machine i.
func (w *memberWorld) hasQuorumWithout(i int) bool {
	x := *w
	x.machines[i].up = false
	return x.hasQuorum()
}

func (w *memberWorld) hasQuorum() bool {
	return w.intactVoters(true) >= rules.Quorum(votersOf(w.list()))
}
func (w *memberWorld) isRecoverable() bool {
	return w.intactVoters(false) >= rules.Quorum(votersOf(w.list()))
}

// hasSplitBrain reports whether members with a stale member list could elect a second leader.
func (w *memberWorld) hasSplitBrain() bool {
	for v, l := range w.lists[:len(w.lists)-1] {
		leads, votes := false, 0
		for _, e := range l {
			i := w.holder(e.id)
			if e.learner || i < 0 || int(w.machines[i].ver) > v {
				continue // lost, or its log is newer, so that it refuses
			}
			votes++
			leads = leads || (w.machines[i].data == 2 && int(w.machines[i].ver) == v)
		}
		if leads && votes >= rules.Quorum(votersOf(l)) {
			return true
		}
	}
	return false
}

func (w *memberWorld) leads(i int) bool {
	b := &w.machines[i]
	at := w.at(b.id)
	return b.up && !b.stuck && b.data == 2 && int(b.ver) == len(w.lists)-1 && at >= 0 && !w.list()[at].learner && w.hasQuorum()
}

// commit validates a step as etcd does and returns every possible result: a quorum of the old voters has it in its log,
// and the others may not.
func (w memberWorld) commit(s rules.Step, by int) []memberWorld {
	w = w.clone()
	l := slices.Clone(w.list())
	node, at := nodeOf(s.Node), w.at(uint8(s.ID))
	switch s.Kind {
	case rules.StepVoters:
		w.key, w.late = uint8(s.Voters), nil
		return []memberWorld{w}
	case rules.StepAdmit:
		w.next++
		to := entry{w.next, node, addrOf(s.URL), true}
		if slices.ContainsFunc(l, func(e entry) bool { return e.learner || e.addr == to.addr || e.node == node }) {
			return nil
		}
		l = append(l, to)
	case rules.StepPromote:
		if at < 0 || !l[at].learner {
			return nil
		}
		l[at].learner = false
	case rules.StepRemove:
		if at < 0 {
			return nil
		}
		l = slices.Delete(l, at, at+1)
	case stepMoved:
		if at < 0 {
			return nil
		}
		l[at].addr = addrOf(s.URL)
	}
	var can []int
	for _, e := range w.list() {
		if i := w.holder(e.id); !e.learner && i >= 0 && w.machines[i].up && !w.machines[i].stuck && w.machines[i].data == 2 {
			can = append(can, i)
		}
	}
	var out []memberWorld
	for set := range 1 << len(can) {
		n, has := 0, false
		for k, i := range can {
			if set>>k&1 != 0 {
				n++
				has = has || i == by
			}
		}
		if n < rules.Quorum(votersOf(w.list())) || (!has && slices.Contains(can, by)) {
			continue
		}
		x := w
		x.late = nil
		x.lists = append(slices.Clone(w.lists), l)
		for k, i := range can {
			if set>>k&1 != 0 {
				x.machines[i].ver = uint8(len(x.lists) - 1)
			}
		}
		out = append(out, x)
	}
	return out
}

// stepMoved is a member's update of its own peer URL.
const stepMoved rules.StepKind = "moved"

// normalize drops the member lists that no member uses, and renumbers the raft IDs by rank.
func (w memberWorld) normalize() memberWorld {
	w = w.clone()
	minID := len(w.lists) - 1
	for i := range w.n {
		if w.machines[i].data == 2 {
			minID = min(minID, int(w.machines[i].ver))
		}
	}
	w.lists = w.lists[minID:]
	var there [256]bool
	for i := range w.n {
		b := &w.machines[i]
		if b.data == 2 {
			b.ver -= uint8(minID)
		} else {
			b.ver = 0
		}
		if b.data == 0 {
			b.id = 0
		}
		there[b.high], there[b.id] = true, true
	}
	for _, l := range w.lists {
		for _, e := range l {
			there[e.id] = true
		}
	}
	if w.late != nil {
		there[w.late.step.ID] = true
	}
	var name [256]uint8
	w.next = 0
	for id := 1; id < founding; id++ {
		if there[id] {
			w.next++
			name[id] = w.next
		}
	}
	for id := founding; id < 256; id++ {
		name[id] = uint8(id)
	}
	for i := range w.n {
		w.machines[i].high, w.machines[i].id = name[w.machines[i].high], name[w.machines[i].id]
	}
	for v, l := range w.lists {
		l = slices.Clone(l)
		for k := range l {
			l[k].id = name[l[k].id]
		}
		slices.SortFunc(l, func(a, b entry) int { return int(a.node) - int(b.node) })
		w.lists[v] = l
	}
	if w.late != nil {
		l := *w.late
		l.step.ID, l.step.Why = rules.RaftID(name[l.step.ID]), ""
		w.late = &l
	}
	return w
}

// text returns a unique encoding of the state.
func (w *memberWorld) text() string {
	b := make([]byte, 0, 160)
	bit := func(l ...bool) {
		n := byte(0)
		for _, x := range l {
			n = n<<1 | byte(b2u(x))
		}
		b = append(b, n)
	}
	for _, m := range w.machines[:w.n] {
		bit(m.up, m.stuck, m.moved, m.founder, m.started, m.member, m.cluster, m.discard)
		bit(m.left, m.aborted, m.joins)
		b = append(b, m.want, m.node, m.addr, m.high, m.data, m.id, m.ver)
	}
	for _, l := range w.lists {
		b = append(b, byte(len(l)))
		for _, e := range l {
			b = append(b, e.id, e.node, e.addr)
			bit(e.learner)
		}
	}
	b = append(b, w.key, w.want, w.wipes, w.moves, w.resizes)
	if w.late != nil {
		b = fmt.Append(b, w.late.step, w.late.by)
	}
	return string(b)
}

func (w *memberWorld) String() string {
	t := fmt.Sprintf("voters: %d, in etcd %d\n", w.want, w.key)
	for i, m := range w.machines[:w.n] {
		t += fmt.Sprintf("      %c %+v\n", 'a'+i, m)
	}
	for v, l := range w.lists {
		t += fmt.Sprintf("      list %d %+v\n", v, l)
	}
	return t
}
