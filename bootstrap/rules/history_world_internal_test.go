package rules

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
)

// The world of TestSearchRollback. The nodes do what Decide, Apply, Sought and MayTakeOver say. Only raft, the disks
// and the power are models.

// letters is a log with one letter for each entry. The letters from x on are of a later term.
type letters string

func (l letters) mark(index int) Mark {
	m := Mark{Index: uint64(index), Term: 2, Sum: uint32(l[index-1])}
	if l[index-1] >= 'x' {
		m.Term = 3
	}
	return m
}

func (l letters) last() Mark { return l.mark(len(l)) }

func (l letters) has(prefix letters) bool { return strings.HasPrefix(string(l), string(prefix)) }

// getsVoteOf is raft's rule.
func (l letters) getsVoteOf(o letters) bool {
	return cmp.Or(cmp.Compare(l.last().Term, o.last().Term), cmp.Compare(len(l), len(o))) >= 0
}

type vmPhase uint8

const (
	vmOff     vmPhase = iota
	vmAsking          // it has booted, and has decided nothing yet
	vmStopped         // by a plan
	vmStarting
	vmRunning
	vmEmpty // it has given up its data
)

type vmKind uint8

const (
	vmHealthy    vmKind = iota
	vmCompacted         // its log is compacted to the last entry
	vmUnsure            // it does not know whether its last entry is committed
	vmTorn              // only the database has its entries, apart from the first
	vmUnreadable        // neither the log nor the database can be read
	vmOldDisk           // the others have seen later starts
	vmOldBuild          // it knows no proofs and no claims
	vmKinds
)

// A vm is one of three voters.
type vm struct {
	log     letters
	kind    vmKind
	phase   vmPhase
	stop    Supersession
	catchUp uint64
	asked   [3]bool // who answered in its last round
}

type trio struct {
	vms    [3]vm
	leader int // -1 if there is none
	cuts   int // power cuts so far

	// One node at a time may be slow: it decides later, by the answers that it got from heard.
	slow  int
	heard [3]vm
}

var trioIDs = [3]string{healID(0), healID(1), healID(2)}

var trioViews = [3]View{healView(0), healView(1), healView(2)}

var trioStates = [3]State{healState(0), healState(1), healState(2)}

var trioList = []ListEntry{{ID: 1, Node: trioIDs[0]}, {ID: 2, Node: trioIDs[1]}, {ID: 3, Node: trioIDs[2]}}

func (m vm) stopped() bool { return m.stop != Supersession{} }

func (m vm) damage() string {
	switch m.kind {
	case vmTorn, vmUnreadable:
		return CorruptionFiles
	case vmOldDisk:
		return CorruptionRollback
	}
	return ""
}

func (m vm) committed() letters {
	if m.kind == vmUnsure {
		return m.log[:len(m.log)-1]
	}
	return m.log
}

func (m vm) history(i int) *History {
	if m.kind == vmUnreadable || m.phase == vmEmpty {
		return nil
	}
	applied := m.committed().last()
	if m.kind == vmTorn {
		m.log = m.log[:1]
	}
	h := &History{Cluster: 9, Member: RaftID(i + 1), End: uint64(len(m.log)), Committed: uint64(len(m.committed())), Voters: []RaftID{1, 2, 3}}
	for at := 1; at <= int(h.Committed); at++ {
		if m.kind != vmCompacted || at == len(m.log) {
			h.Marks = append(h.Marks, m.log.mark(at))
		}
	}
	if m.phase == vmStarting {
		h.End = math.MaxUint64
	} else if m.phase != vmRunning && m.kind != vmOldBuild {
		h.Last, h.Applied = m.log.last(), Mark{Index: applied.Index, Term: applied.Term}
	}
	return h
}

func (m vm) state(i int) State {
	s := trioStates[i]
	if m.stopped() {
		s.Superseded = &m.stop
	}
	if m.kind == vmOldDisk {
		s.ReportedStarts = s.Starts + 1
	}
	if m.phase == vmEmpty {
		s.Member, s.Started = false, false
	}
	return s
}

// answers returns what each node answers; nil if it is off.
func (w trio) answers() (all [3]*PeerStatus) {
	for i, m := range w.vms {
		if m.phase == vmOff {
			continue
		}
		a := NewPeerStatus(m.state(i), trioViews[i].Own)
		a.History = m.history(i)
		a.End = uint64(len(m.log))
		a.CatchUp = m.catchUp
		if m.phase == vmStopped {
			a.Corruption, a.WALCorrupt = m.damage(), m.kind == vmTorn
		}
		if m.phase == vmRunning {
			a.RunningID = RaftID(i + 1)
			a.List = trioList
			a.Leader = RaftID(w.leader + 1)
		}
		all[i] = &a
	}
	for i, m := range w.vms {
		if all[i] == nil || m.kind == vmOldBuild || m.kind == vmCompacted || m.kind == vmTorn {
			continue
		}
		for _, at := range Sought(m.state(i), w.view(i, all)) {
			if at > 0 && int(at) <= len(m.log) {
				all[i].History.Found = append(all[i].History.Found, m.log.mark(int(at)))
			}
		}
	}
	return all
}

func (w trio) view(i int, statuses [3]*PeerStatus) View {
	m, v := w.vms[i], trioViews[i]
	v.Log, v.End = m.history(i), Position{m.log.last().Index, m.log.last().Term}
	if v.Log != nil {
		v.Log.Found = statuses[i].History.Found
	}
	v.Running = m.phase == vmRunning
	v.Leads = w.leader == i
	v.CatchUp = m.catchUp
	v.WALCorrupt = m.kind == vmTorn
	v.TakeOver, v.Alone = TakeOverRequest{After: LostAfter, List: trioList}, true
	if m.damage() == CorruptionFiles {
		v.FileCorruption = "a file is damaged"
	}
	for j, a := range statuses {
		if j == i {
			continue
		}
		v.Nodes = append(v.Nodes, Observation{ID: trioIDs[j], Status: a, Fresh: a != nil, UnreachableFor: time.Minute})
		if a != nil && m.asked[j] {
			v.Earlier = append(v.Earlier, a)
		}
	}
	return v
}

// round returns the site after the node i has acted on these answers.
func (w trio) round(i int, statuses [3]*PeerStatus) trio {
	m := &w.vms[i]
	if m.phase == vmAsking && m.kind != vmOldBuild { // it asks twice before it starts
		m.asked = [3]bool{true, true, true}
	}
	s, v := m.state(i), w.view(i, statuses)
	p := Decide(s, v)
	if m.kind == vmOldBuild {
		p = decideAsOldBuild(s, v)
	}
	for j, a := range statuses {
		m.asked[j] = a != nil
	}
	m.stop, m.catchUp = Supersession{}, p.CatchUp
	if sup := Apply(s, p).Superseded; sup != nil {
		m.stop = *sup
	}
	if p.Kind != Restart {
		m.phase = vmStopped
	} else if m.phase != vmRunning {
		m.phase = vmStarting
	}
	return w.checkQuorum()
}

// decideAsOldBuild has the rules of the builds without proofs, for three voters.
func decideAsOldBuild(s State, v View) Plan {
	d := decision{state: &s, view: &v}
	own, logs := v.Log, d.comparableLogs()
	if sup := s.Superseded; sup != nil {
		lacks := func(a *PeerStatus) bool { return a.History.Committed < own.End+sup.Theirs }
		recovered := len(logs) == 2 && !slices.ContainsFunc(logs, lacks) && !logs[0].History.contradicts(logs[1].History)
		if !d.rivalDiscardedData(sup) && (sup.Ours > 0 || !recovered) {
			return Plan{Kind: Blocked, supersession: sup}
		}
	}
	if sup := d.checkLogConflict(); sup != nil {
		return Plan{Kind: Blocked, supersession: sup}
	}
	for _, has := range v.Earlier {
		for _, o := range logs {
			bothLack := has.History != nil && max(own.End, o.History.End) < has.History.Committed
			otherGoesOn := o.RunningID != 0 && o.History.Member < own.Member
			if bothLack && (has.RunningID == 0 || otherGoesOn) {
				return Plan{Kind: Blocked, supersession: d.supersedeBy(has, 0, has.History.Committed-own.End)}
			}
		}
	}
	return Plan{Kind: Restart, released: true}
}

func (w trio) count(is func(vm) bool) (n int) {
	for _, m := range w.vms {
		if is(m) {
			n++
		}
	}
	return n
}

func (w trio) checkQuorum() trio {
	if w.leader < 0 {
		return w
	}
	lead := w.vms[w.leader]
	if lead.phase != vmRunning || w.count(func(m vm) bool { return m.phase == vmRunning && m.log == lead.log }) < 2 {
		w.leader = -1
	}
	return w
}

// follow lets the member j elect the member i, if need be, and get its log. A leader that lacks the writes of a third
// log makes a write of its own.
func (w trio) follow(i, j int) (next trio, ok bool) {
	lead, m := &w.vms[i], &w.vms[j]
	bothRun := i != j && lead.phase == vmRunning && m.phase == vmRunning
	elected := w.leader == i || (w.leader < 0 && lead.log.getsVoteOf(m.log))
	if !bothRun || !elected || !lead.log.has(m.committed()) {
		return w, false
	}
	if !lead.log.has(w.vms[3-i-j].committed()) && lead.log.last().Term == 2 {
		lead.log += "z"
	}
	w.leader, m.log = i, lead.log
	for _, x := range []*vm{lead, m} {
		if x.kind == vmUnsure {
			x.kind = vmHealthy
		}
	}
	return w, true
}

// growsWhileStopping returns the sites in which the member i, which has just decided to stop, first gets the log of
// the member that it stops for. It may also be elected, and append an entry that nobody else gets.
func (w trio) growsWhileStopping(i int) []trio {
	m := &w.vms[i]
	by := w.vms[m.stop.Member-1]
	if m.kind != vmHealthy || by.phase != vmRunning || !by.log.has(m.log) {
		return nil
	}
	m.log = by.log
	elected := w
	elected.vms[i].log += "z"
	elected.vms[i].kind = vmUnsure
	return []trio{w, elected}
}

// step lets the node i finish its start, or have a round.
func (w trio) step(i int, statuses [3]*PeerStatus) trio {
	switch w.vms[i].phase {
	case vmOff, vmEmpty:
		return w
	case vmStarting:
		w.vms[i].phase = vmRunning
		return w
	}
	return w.round(i, statuses)
}

// turn gives each node and raft one step.
func (w trio) turn() trio {
	for i := range 3 {
		w = w.step(i, w.answers())
	}
	for pair := range 9 {
		w, _ = w.follow(pair/3, pair%3)
	}
	return w
}
