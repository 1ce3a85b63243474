package rules_test

import (
	"fmt"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// events selects what may happen in a world, in addition to node restarts.
type events struct {
	wipes, moves, resizes int  // maximum disk losses, address swaps and changes of the voters setting
	lists                 int  // maximum number of member list versions in use
	late                  bool // a leader's step may take effect later, or never
	links                 bool // a leader may not see everybody
	leave                 bool
	discards              bool // a member may discard its data if the others have all acknowledged writes
	torn                  bool // a node may die after it saved its state and before it acts
	stuck                 bool // a member may be unable to run, while its node answers
	calm                  bool // all nodes are healthy and none is considered dead
	names                 bool // the join list has the host names of the first three machines, and a new disk comes with a new address
	wants                 []uint8
	limit                 int // states
}

// transition is a successor state and the event that leads to it.
type transition struct {
	w    memberWorld
	what string
	own  bool // a Govern step based on current information
}

// nodeset holds the node identities of all worlds. It memoizes results, since Decide is called millions of times.
type nodeset struct {
	ids      [32]string
	urls     [32]string
	nodes    map[string]uint8
	addrs    map[string]uint8
	roster   rules.Roster
	hash     rules.Hash
	pledged  [32]rules.State // pledged
	peers    []rules.KnownNode
	statuses map[answerKey]*rules.PeerStatus
	calls    int
	names    bool // as in the events of the world at hand
	kinds    map[rules.Kind]int
	steps    map[rules.StepKind]int
	decided  map[string]rules.Plan
}

// answerKey is what an answer depends on, beside what its member knows.
type answerKey struct {
	machine machine
	want    uint8
}

var allNodes = newNodeset()

func nodeOf(id string) uint8  { return allNodes.nodes[id] }
func addrOf(url string) uint8 { return allNodes.addrs[url] }

func newNodeset() *nodeset {
	m := &nodeset{nodes: map[string]uint8{}, addrs: map[string]uint8{}}
	for i := 1; i < 32; i++ {
		m.ids[i] = fmt.Sprintf("%016x", i)
		m.urls[i] = founder("", fmt.Sprint("10.0.0.", i)).PeerURL
		m.nodes[m.ids[i]], m.addrs[m.urls[i]] = uint8(i), uint8(i)
		m.peers = append(m.peers, rules.KnownNode{ID: m.ids[i], Name: machineName(uint8(i)), ClaimedName: entryOf(uint8(i))})
	}
	return m
}

// machineName is the same before and after a wipe.
func machineName(node uint8) string { return fmt.Sprint("n", node%heirOf) }

// entryOf is the host name on the join list of that node's machine, if the list has names.
func entryOf(node uint8) string {
	if node%heirOf > 3 {
		return ""
	}
	return machineName(node) + ":4780"
}

// form begins a world whose cluster was formed by the first n machines.
func (m *nodeset) form(n int) {
	var f []rules.Founder
	for i := 1; i <= n; i++ {
		f = append(f, founder(m.ids[i], fmt.Sprint("10.0.0.", i)))
	}
	m.roster = rules.NewRoster("acme", rules.HashSeeds(nil), 1, f...)
	m.hash = m.roster.Hash()
	for i := 1; i <= n; i++ {
		m.pledged[i] = rules.Apply(rules.State{ID: m.ids[i]}, rules.Plan{Kind: rules.Pledge, Roster: &m.roster})
	}
	m.statuses = map[answerKey]*rules.PeerStatus{}
	m.kinds = map[rules.Kind]int{}
	m.steps = map[rules.StepKind]int{}
	m.decided = map[string]rules.Plan{}
}

func (m *nodeset) state(b *machine) rules.State {
	s := rules.State{ID: m.ids[b.node]}
	if b.founder {
		s = m.pledged[b.node]
	}
	s.Starts, s.Boot = 1, "b"
	s.Started = b.started
	s.Member = b.member
	s.Discard = b.discard
	s.Left = b.left
	s.RaftID = rules.RaftID(b.high)
	if b.cluster {
		s.TargetCluster = m.hash
	}
	if b.aborted {
		s.Aborted = []rules.Hash{m.hash}
	}
	if !b.moved {
		s.Born = m.urls[b.addr]
	}
	s.Peers = m.peers
	return s
}

// save writes s to the machine's disk.
func (b *machine) save(s *rules.State) {
	b.started = s.Started
	b.member = s.Member
	b.discard = s.Discard
	b.left = s.Left
	b.high = uint8(s.RaftID)
	b.cluster, b.aborted = s.TargetCluster != (rules.Hash{}), len(s.Aborted) > 0
}

func (m *nodeset) own(b *machine, want uint8) rules.Own {
	if b.want != 0 {
		want = b.want
	}
	o := rules.Own{
		JoinOnly:  b.joins,
		Cluster:   "acme",
		Voters:    int(want),
		Name:      machineName(b.node),
		Version:   "1",
		Advertise: founder(m.ids[b.node], fmt.Sprint("10.0.0.", b.addr)),
	}
	if m.names {
		o.ClaimedName = entryOf(b.node)
	}
	return o
}

// status is what a machine attests, with the list that its member knows.
func (m *nodeset) status(w *memberWorld, j int, leader rules.RaftID) *rules.PeerStatus {
	b := w.machines[j]
	k := answerKey{b, w.want}
	k.machine.up = false
	k.machine.stuck = false
	k.machine.data = 0
	k.machine.id = 0
	k.machine.ver = 0
	base := m.statuses[k]
	if base == nil {
		a := rules.NewPeerStatus(m.state(&b), m.own(&b, w.want))
		a.AtOnce = b.left
		base = &a
		m.statuses[k] = base
	}
	a := *base
	if b.data > 0 && !b.stuck && w.at(b.id) >= 0 {
		a.RunningID, a.Leader = rules.RaftID(b.id), leader
	}
	if b.data == 2 {
		a.List = m.list(w.lists[b.ver])
	}
	return &a
}

func (m *nodeset) list(l []entry) []rules.ListEntry {
	out := make([]rules.ListEntry, len(l))
	for i, e := range l {
		out[i] = rules.ListEntry{ID: rules.RaftID(e.id), Node: m.ids[e.node], URL: m.urls[e.addr], Learner: e.learner}
	}
	return out
}

// view returns machine i's view, with fresh answers from the machines in the bit set hear.
func (m *nodeset) view(w *memberWorld, i int, hear uint8) rules.View {
	b := &w.machines[i]
	v := rules.View{Own: m.own(b, w.want), AtOnce: b.left}
	if b.data > 0 {
		v.Data = rules.DataPresent
	}
	if m.names {
		v.Seeds = []rules.Seed{{Name: entryOf(1)}, {Name: entryOf(2)}, {Name: entryOf(3)}}
	}
	var leader rules.RaftID
	for j := range w.n {
		if leader == 0 && w.leads(j) {
			leader = rules.RaftID(w.machines[j].id)
		}
	}
	for j := range w.n {
		if j == i || !w.machines[j].up || hear>>j&1 == 0 {
			continue
		}
		v.Nodes = append(v.Nodes, rules.Observation{ID: m.ids[w.machines[j].node], Status: m.status(w, j, leader), Fresh: true, Stable: true})
	}
	return v
}

// act runs Decide on machine i and returns the resulting worlds: several if the node may crash midway.
func (m *nodeset) act(w *memberWorld, i int, v rules.View, torn bool) (out []memberWorld, kind rules.Kind) {
	m.calls++
	s := m.state(&w.machines[i])
	p := rules.Decide(s, v)
	next := rules.Apply(s, p)
	x := w.clone()
	b := &x.machines[i]
	b.save(&next)
	if torn && (p.Kind == rules.Enter || p.Kind == rules.Expel || p.Kind == rules.Start) {
		out = append(out, x)
	}
	x = x.clone()
	b = &x.machines[i]
	switch p.Kind {
	case rules.Enter:
		b.data = 1
		b.id = uint8(p.ID)
		b.ver = 0
	case rules.Start:
		b.data = 1
		b.id = founding + b.node
		b.ver = 0
	case rules.Expel:
		b.data, b.id, b.ver = 0, 0, 0
	}
	if x.machines[i] != w.machines[i] {
		out = append(out, x)
		m.kinds[p.Kind]++
	}
	return out, p.Kind
}

// successors returns all transitions from w.
func (m *nodeset) successors(w *memberWorld, r *events) (out []transition) {
	add := func(x memberWorld, own bool, f string, a ...any) {
		out = append(out, transition{x, fmt.Sprintf(f, a...), own})
	}
	stuck := slices.ContainsFunc(w.machines[:], func(b machine) bool { return b.stuck })
	for i := range w.n {
		b := w.machines[i]
		if !r.calm {
			x := *w
			x.machines[i].up = !b.up
			add(x, false, "%c %s", 'a'+i, map[bool]string{true: "stops", false: "starts"}[b.up])
		}
		if r.stuck && b.up && b.data == 2 && !stuck {
			x := *w
			x.machines[i].stuck = true
			add(x, false, "%c cannot run any more", 'a'+i)
		}
		if !b.up && int(w.wipes) < r.wipes && b.data > 0 {
			x := *w
			x.wipes++
			x.machines[i] = machine{node: b.node + heirOf, addr: b.addr, cluster: !b.joins, joins: b.joins}
			if r.names {
				x.machines[i].addr += heirOf
			}
			add(x, false, "%c loses its disk", 'a'+i)
		}
		for j := range i {
			if o := w.machines[j]; !b.up && !o.up && int(w.moves) < r.moves {
				x := *w
				x.moves++
				x.machines[i].addr, x.machines[j].addr = o.addr, b.addr
				x.machines[i].moved, x.machines[j].moved = true, true
				add(x, false, "%c and %c change addresses", 'a'+j, 'a'+i)
			}
		}
		if r.leave && b.up && !b.left && b.member {
			x := *w
			x.machines[i].left = true
			add(x, false, "%c wants to leave", 'a'+i)
		}
		if r.discards && w.wipes == 0 && b.up && b.member && b.data == 2 && w.hasQuorumWithout(i) {
			x := *w
			x.wipes++
			v := m.view(&x, i, 0xff)
			v.GiveUp = m.hash
			l, _ := m.act(&x, i, v, r.torn)
			for _, y := range l {
				add(y, false, "%c gives its data up", 'a'+i)
			}
		}
		if b.up && !b.stuck {
			out = append(out, m.nodeTransitions(w, i, r)...)
		}
		if b.up && w.leads(i) && len(w.lists) < r.lists {
			out = append(out, m.leaderTransitions(w, i, r)...)
		}
	}
	if w.late != nil {
		x := *w
		x.late = nil
		add(x, false, "what was late is lost")
		if w.hasQuorum() && len(w.lists) < r.lists {
			for _, y := range x.commit(w.late.step, int(w.late.by)) {
				add(y, false, "what was late takes effect: %v", w.late.step)
			}
		}
	}
	for _, v := range r.wants {
		if int(w.resizes) < r.resizes && v != w.want {
			x := *w
			x.want, x.resizes = v, w.resizes+1
			add(x, false, "voters: %d", v)
		}
	}
	return out
}

// nodeTransitions returns the next steps of a running node and its member.
func (m *nodeset) nodeTransitions(w *memberWorld, i int, r *events) (out []transition) {
	b := &w.machines[i]
	add := func(l []memberWorld, f string, a ...any) {
		for _, x := range l {
			out = append(out, transition{x, fmt.Sprintf(f, a...), false})
		}
	}
	last := uint8(len(w.lists) - 1)
	at := w.at(b.id)
	heard := false // whether a running peer has the current list
	for j := range w.n {
		o := &w.machines[j]
		heard = heard || (j != i && o.up && o.data == 2 && o.ver == last)
	}
	switch {
	case b.data == 2 && b.started && at < 0 && heard: // a member with an empty log has no peers to notify it
		v := m.view(w, i, 0xff)
		v.Removed = true
		l, _ := m.act(w, i, v, r.torn)
		add(l, "%c learns that it was removed", 'a'+i)
	case b.data == 1 && at >= 0 && w.hasQuorum():
		x := w.clone()
		x.machines[i].data, x.machines[i].ver = 2, last
		v := m.view(&x, i, 0xff)
		v.Ready = true
		l, _ := m.act(&x, i, v, r.torn)
		add(l, "%c has caught up", 'a'+i)
	case b.data == 2 && at >= 0 && b.ver < last && w.hasQuorum():
		x := w.clone()
		x.machines[i].ver = last
		add([]memberWorld{x}, "%c hears of the list", 'a'+i)
	}
	if b.data < 2 || b.discard {
		done := map[machine]bool{}
		for _, hear := range []uint8{0xff, 1, 2, 4, 8, 16, 32} { // everybody, or one alone, whose list may be an old one
			l, kind := m.act(w, i, m.view(w, i, hear), r.torn)
			if len(l) > 0 && !done[l[len(l)-1].machines[i]] {
				done[l[len(l)-1].machines[i]] = true
				add(l, "%c: %s, it hears %b", 'a'+i, kind, hear)
			}
		}
	}
	if at >= 0 && b.data == 2 && w.hasQuorum() && w.list()[at].addr != b.addr &&
		!slices.ContainsFunc(w.list(), func(e entry) bool { return e.addr == b.addr }) {
		add(w.commit(rules.Step{Kind: stepMoved, ID: rules.RaftID(b.id), URL: m.urls[b.addr]}, i), "%c tells its address", 'a'+i)
	}
	return out
}

// leaderTransitions returns every step that Govern may take on machine i, over all possible views.
func (m *nodeset) leaderTransitions(w *memberWorld, i int, r *events) (out []transition) {
	var seen []rules.Step
	for _, gone := range []bool{false, true} {
		if gone && r.calm {
			break
		}
		m.links(w, i, r, func(hear, reach uint8) {
			s := m.govern(w, i, hear, reach, gone)
			if s.Kind == rules.StepNone || s.Kind == rules.StepTransferLeadership || slices.Contains(seen, s) {
				return
			}
			seen = append(seen, s)
			for _, x := range w.commit(s, i) {
				out = append(out, transition{x, fmt.Sprintf("%c leads: %v", 'a'+i, s), true})
			}
			if r.late && w.late == nil {
				x := *w
				x.late = &delayedStep{s, uint8(i)}
				out = append(out, transition{x, fmt.Sprintf("%c leads and sends, late: %v", 'a'+i, s), false})
			}
		})
	}
	return out
}

// links calls yield with each combination of peers that the cluster RPC and raft can reach.
func (m *nodeset) links(w *memberWorld, i int, r *events, supersede func(hear, reach uint8)) {
	supersede(0xff, 0xff)
	if !r.links {
		return
	}
	var up []int
	for j := range w.n {
		if j != i && w.machines[j].up {
			up = append(up, j)
		}
	}
	for k := 1; k < 1<<(2*len(up)); k++ {
		hear, reach := uint8(0xff), uint8(0xff)
		for n, j := range up {
			hear &^= uint8(k>>(2*n)&1) << j
			reach &^= uint8(k>>(2*n+1)&1) << j
		}
		supersede(hear, reach)
	}
}

func (m *nodeset) govern(w *memberWorld, i int, hear, reach uint8, gone bool) rules.Step {
	m.calls++
	l := rules.Leading{List: m.list(w.list()), Voters: int(w.key)}
	for k, e := range w.list() {
		j := w.holder(e.id)
		l.List[k].UpToDate = j >= 0 && w.machines[j].up && !w.machines[j].stuck && w.machines[j].data == 2 && (j == i || reach>>j&1 != 0)
		if !l.List[k].UpToDate && (gone || (j >= 0 && w.machines[j].stuck) || (j < 0 && !e.learner)) {
			l.List[k].Silent, l.List[k].Late = 120, 120
		}
	}
	s, _ := rules.Govern(m.state(&w.machines[i]), m.view(w, i, hear), l)
	if s.Kind != rules.StepNone {
		m.steps[s.Kind]++
	}
	s.Why = ""
	return s
}
