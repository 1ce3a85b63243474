package rules_test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The search plays every order in which nodes may act and every set of answers
// that they may have when they do. What a node does is always what the real
// Decide and Apply say; only the world around them is made here.
//
// A world's state is, for each node, what is on its disk and the set of answers
// that it has ever given. A node that acts may have, of every other node, no
// answer or any of those: messages that are lost, late, or cut off by a
// partition. A crash loses nothing else than answers, so it needs no step of its
// own, except in the middle of a plan: after the state was saved and before the
// plan was carried out.

const (
	maxSlots   = 6 // nodes, a wiped one and the one that comes after it
	absent     = 0 // local state: there is no such node yet
	gone       = 1 // its disk was wiped
	firstLocal = 2
)

// world is one named setting.
type world struct {
	name     string
	voters   int
	nodes    string                                // one letter a machine; "abcd"
	seeds    string                                // the machines in the join list
	rosters  []string                              // those that may be pledged to, "abc" or with an attempt "abc#2"; all if empty
	limit    int                                   // states in the normal run, if not normalStates
	attempts int                                   // rosters of later attempts are not pledged to
	wipe     string                                // machines of which one may lose its disk, once; it comes back as the capital letter
	rollback byte                                  // a machine whose disk may be rolled back to what it was at first, once; start counters count here
	mayFault func(x *search, k key, slot int) bool // whether it may happen to that node now
	calm     bool                                  // nobody is unreachable for so long that others give up
	torn     bool                                  // a node may die after it saved its state and before, or while, it acts

	// Join lists without addresses; see search_names_test.go.
	names         bool                        // the list has host names, which the machines claim
	open          bool                        // it names no machine
	moves         string                      // machines of which one may come back with another address, once
	dns           func(node, seed int) string // the machines to which DNS leads that node for that name; nil: DNS is unreachable
	twin          string                      // "da": machine d has the host name of a
	wantViolation string                      // what the search must find, since the world breaks an assumption
}

// local is what one node has on its disk.
type local struct {
	state   rules.State
	data    rules.Data
	answer  int // index in slot.statuses
	roster  int // index of the pledged roster in search.rosters, -1
	started bool
	member  bool
	aborted bool // its own pledge
}

// slot is one identity: a node, or what a wiped machine becomes.
type slot struct {
	letter   byte
	moved    bool // the node of another slot, at another address
	own      rules.Own
	seed     int // its machine's place in the join list, -1
	heir     int // slot of the identity that follows a wipe, -1
	locals   []local
	byKey    map[string]int
	statuses []rules.PeerStatus
	stale    []bool // same index: given by an identity that is gone
	ansKey   map[string]int
	hists    []hist
	histKey  map[string]int
	memo     memo
	outcomes []outcome
	outKey   map[string]int
}

// hist is the history of one node identity.
type hist struct {
	local   int
	answers []uint16 // that it has given, ascending; the last one given is local's
}

// outcome holds the local states that may result from a plan: several if the node may crash midway.
type outcome struct {
	kind    rules.Kind
	roster  int  // of the plan, -1
	outside bool // a pledge to a roster that is not of this world
	next    []int
}

func nodeID(letter byte) string {
	if letter >= 'a' {
		return strings.Repeat(string(letter), 16)
	}
	low := letter + 'a' - 'A'
	return strings.Repeat(string(low)+"0", 8) // sorts before the one it follows
}

func letterOf(id string) string {
	for _, l := range "abcdefABCDEF" {
		if nodeID(byte(l)) == id {
			return string(l)
		}
	}
	return "?"
}

func newSlots(w world) []*slot {
	var slots []*slot
	var join []string
	for i := range w.seeds {
		join = append(join, hostOf(w.seeds[i])+":4780")
	}
	add := func(letter byte) {
		f := founder(nodeID(letter), hostOf(letter))
		slots = append(slots, &slot{
			letter: letter, seed: strings.IndexByte(strings.ToUpper(w.seeds), upper(letter)), heir: -1,
			own:   rules.Own{Cluster: "acme", Voters: w.voters, Join: join, Name: string(letter), Version: "1", Advertise: f},
			byKey: map[string]int{}, ansKey: map[string]int{}, histKey: map[string]int{}, outKey: map[string]int{}, memo: newMemo(),
			locals: make([]local, firstLocal), statuses: make([]rules.PeerStatus, 1), stale: make([]bool, 1), hists: make([]hist, 1),
		})
	}
	for i := range w.nodes {
		add(w.nodes[i])
	}
	for i := range w.wipe {
		slots[strings.IndexByte(w.nodes, w.wipe[i])].heir = len(slots)
		add(upper(w.wipe[i]))
	}
	for i := range w.moves {
		slots[strings.IndexByte(w.nodes, w.moves[i])].heir = len(slots)
		add(w.moves[i])
		s := slots[len(slots)-1]
		s.moved, s.own.Advertise = true, founder(nodeID(w.moves[i]), fmt.Sprint("10.0.1.", i+1))
	}
	w.giveNames(slots)
	return slots
}

func upper(l byte) byte { return strings.ToUpper(string(l))[0] }

func hostOf(letter byte) string { return fmt.Sprintf("10.0.0.%d", upper(letter)-'A'+1) }

// first is a node that begins on an empty disk.
func (x *search) first(s *slot) int {
	state := rules.Begin(rules.State{ID: s.own.Advertise.ID}, "b"+string(s.letter), rules.DataNone)
	return x.local(s, state, rules.DataNone)
}

// local interns what is on a disk, without what does not matter: counters.
func (x *search) local(s *slot, state rules.State, data rules.Data) int {
	state.EtcdCluster, state.EtcdMember = 0, 0
	if s.letter != x.w.rollback {
		state.Starts = 1
	}
	l := local{state: state, data: data, roster: -1}
	aborted := make([]int, 0, len(state.Aborted))
	for _, h := range state.Aborted {
		aborted = append(aborted, x.rosterOf[h])
	}
	slices.Sort(aborted)
	if state.Pledge != nil {
		l.roster = x.roster(state.Pledge)
		l.started = state.Started
		l.member = state.Member
		l.aborted = state.HasAborted(state.Pledged())
	}
	proof := "-"
	if state.Proof != nil {
		proof = fmt.Sprint(x.rosterOf[state.Proof.Roster])
	}
	cluster := "-"
	if state.TargetCluster != (rules.Hash{}) {
		cluster = fmt.Sprint(x.rosterOf[state.TargetCluster])
	}
	fingerprint := fmt.Sprint(cluster, l.roster, state.Started, state.Member, aborted, state.Attempt, state.Floor, proof)
	if x.w.rollback != 0 {
		fingerprint += fmt.Sprint(state.Starts, state.Boot, state.Peers)
	}
	k := fmt.Sprint(fingerprint, state.Discard, data)
	if i, ok := s.byKey[k]; ok {
		return i
	}
	a := rules.NewPeerStatus(state, s.own)
	if state.Member { // nobody comes or goes in these worlds
		for _, f := range state.Pledge.Founders {
			a.List = append(a.List, rules.ListEntry{ID: 1, Node: f.ID, URL: f.PeerURL})
		}
	}
	l.answer = x.internStatus(s, fingerprint, a, false)
	s.byKey[k] = len(s.locals)
	s.locals = append(s.locals, l)
	return len(s.locals) - 1
}

func (x *search) internStatus(s *slot, fingerprint string, a rules.PeerStatus, stale bool) int {
	k := fmt.Sprint(fingerprint, stale)
	if i, ok := s.ansKey[k]; ok {
		return i
	}
	s.ansKey[k] = len(s.statuses)
	s.statuses, s.stale = append(s.statuses, a), append(s.stale, stale)
	return len(s.statuses) - 1
}

// hist interns the history that follows h when the node is in local now.
func (x *search) hist(s *slot, h hist, now int) int {
	n := hist{local: now, answers: h.answers}
	if now >= firstLocal {
		if at, ok := slices.BinarySearch(n.answers, uint16(s.locals[now].answer)); !ok {
			n.answers = slices.Insert(slices.Clone(n.answers), at, uint16(s.locals[now].answer))
		}
	}
	return s.intern(n)
}

func (s *slot) intern(n hist) int {
	b := make([]byte, 0, 2+2*len(n.answers))
	b = append(b, byte(n.local), byte(n.local>>8))
	for _, a := range n.answers {
		b = append(b, byte(a), byte(a>>8))
	}
	if i, ok := s.histKey[string(b)]; ok {
		return i
	}
	s.histKey[string(b)] = len(s.hists)
	s.hists = append(s.hists, n)
	return len(s.hists) - 1
}

// roster interns a roster.
func (x *search) roster(r *rules.Roster) int {
	h := r.Hash()
	if i, ok := x.rosterOf[h]; ok {
		return i
	}
	x.rosterOf[h] = len(x.rosters)
	x.rosters = append(x.rosters, *r)
	return len(x.rosters) - 1
}

func rosterText(r *rules.Roster) string {
	var b strings.Builder
	for _, f := range r.Founders {
		b.WriteString(letterOf(f.ID))
	}
	fmt.Fprintf(&b, "#%d", r.Attempt)
	return b.String()
}

// allowed reports whether the world lets a node pledge itself to that roster.
func (w *world) allowed(r *rules.Roster) bool {
	if r.Attempt > w.attempts {
		return false
	}
	t := rosterText(r)
	return len(w.rosters) == 0 || slices.ContainsFunc(w.rosters, func(a string) bool { return a == t || a == t[:len(t)-2] })
}

// view is what the node in slot i sees: of every other slot the answer with that index, or none. A missing node has
// timed out if silent is set.
func (x *search) view(i int, data rules.Data, seen *[maxSlots]uint16, silent, ready bool) rules.View {
	s := x.slots[i]
	x.nodes, x.seeds = x.nodes[:0], append(x.seeds[:0], x.noSeeds...)
	for j, o := range x.slots {
		if j == i {
			continue
		}
		if (o.heir >= 0 && x.slots[o.heir].moved && (o.heir == i || seen[o.heir] != 0)) || (o.moved && seen[j] == 0) {
			continue // both slots are one node, of which only the newest answer is remembered
		}
		n := rules.Observation{ID: o.own.Advertise.ID, Addr: o.own.Advertise.RPC}
		if a := seen[j]; a == 0 {
			n.Silent = silent
		} else {
			n.Status = &o.statuses[a]
			n.Fresh, n.Stable = !o.stale[a], !o.stale[a]
			n.Silent = silent && o.stale[a]
			if n.Fresh && o.seed >= 0 {
				x.seeds[o.seed].Responder = n.ID
			}
		}
		x.nodes = append(x.nodes, n)
	}
	v := rules.View{Own: s.own, Data: data, Ready: ready, Nodes: x.nodes, Seeds: x.seeds}
	x.resolve(i, &v)
	return v
}

// act carries out a plan that was made from the view of m.
func (x *search) act(s *slot, l *local, p rules.Plan, m *move) outcome {
	state := rules.Apply(l.state, p)
	if x.w.rollback != 0 {
		v := x.view(m.slot, l.data, &m.seen, m.silent, m.ready)
		state = rules.Learn(state, slices.DeleteFunc(v.Nodes, func(n rules.Observation) bool { return n.ID != nodeID(x.w.rollback) }))
	}
	o := outcome{kind: p.Kind, roster: -1}
	if p.Roster != nil {
		o.roster = x.roster(p.Roster)
	}
	o.outside = p.Kind == rules.Pledge && !x.w.allowed(p.Roster)
	switch {
	case p.Kind == rules.Start && x.w.torn: // it may die before etcd has written anything, or in the middle
		o.next = []int{x.local(s, state, rules.DataNone), x.local(s, state, rules.DataEmpty), x.local(s, state, rules.DataPresent)}
	case p.Kind == rules.Start:
		o.next = []int{x.local(s, state, rules.DataPresent)}
	case p.Kind == rules.Release && x.w.torn && l.data != rules.DataNone: // or before the directory is moved
		o.next = []int{x.local(s, state, l.data), x.local(s, state, rules.DataNone)}
	case p.Kind == rules.Release:
		o.next = []int{x.local(s, state, rules.DataNone)}
	default:
		o.next = []int{x.local(s, state, l.data)}
	}
	return o
}
