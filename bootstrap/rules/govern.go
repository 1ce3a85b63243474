package rules

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// CountEvery is the minimum time between two increments of [ListEntry.Silent] and Late. Rounds that follow each
// other more quickly count as one round.
const CountEvery = 5 * time.Second

// How many rounds of 5 s a member may be silent or lag before it can be removed; see [ListEntry.Silent] and Late.
const (
	goneVoter    = 120 // 10 minutes: longer than a successful upgrade takes
	goneLearner  = 60
	goneStranger = 24  // if a new node with another name is at the member's address
	briefLag     = 12  // a learner that has had the data needs no snapshot to catch up after so few rounds
	lateLearner  = 120 // plus one round for each lateBytes of the database
	lateBytes    = 5 << 20
)

// Govern returns the next change of the member list, and the reasons why other changes must wait. The leader's
// node calls it. It is pure, like [Decide]. s and v are this node's state and view. l is what the leader has
// read from etcd, plus the Driver's counters for each member. A new leader continues from the same member list.
//
// Besides the voters, one node has a copy of the data: etcd's only learner. When the learner replaces a voter,
// it is promoted before that voter is removed.
func Govern(s State, v View, l Leading) (Step, []Reason) {
	g := governing{decision: decision{s: &s, v: &v}, l: &l, home: s.MemberOf()}
	for _, e := range l.List {
		if e.Learner {
			g.learners = append(g.learners, e)
		} else {
			g.voters = append(g.voters, e)
		}
	}
	g.waiting = g.applicants()
	step := g.choose()
	return step, g.why
}

// governing holds the working state of one call of Govern.
type governing struct {
	decision
	l                *Leading
	home             Hash
	voters, learners []ListEntry
	waiting          []*Answer // the applicants, in the order of admission
	want             int       // the wanted number of voters
	why              []Reason
}

func (g *governing) choose() Step {
	for _, node := range g.l.Gone {
		if e, on := onList(g.l.List, node); g.of(node) != nil && (!on || g.alive(e)) {
			return Step{Kind: StepReturned, Node: node, Why: "returned"}
		}
	}
	count := g.count()
	if step := cmp.Or(g.removeForHealing(), count); step.Kind != StepNone {
		return step
	}
	n := len(g.voters)
	out, goes := g.out()
	if goes && n > g.want {
		return g.remove(out, "surplus")
	}
	if len(g.learners) > 0 { // etcd allows at most one learner
		e := g.learners[0]
		if why := g.useless(e, len(g.waiting) > 0 || goes); why != "" {
			return Step{Kind: StepRemove, ID: e.ID, Node: e.Node, URL: e.URL, Why: why}
		}
		if e.Near && g.alive(e) && (goes || grows(n, g.want, len(g.waiting) > 0)) { // safe: the leader has a quorum, and this adds a live voter
			return Step{Kind: StepPromote, ID: e.ID, Node: e.Node, URL: e.URL, Why: "caught-up"}
		}
		return Step{}
	}
	for _, a := range g.waiting {
		if !slices.ContainsFunc(g.l.List, func(e ListEntry) bool { return g.succeeds(a, e) }) {
			if g.full() || g.l.Outgrown {
				g.why = append(g.why, Reason{Code: "copy-too-big", Nodes: []NodeRef{g.ref(a.ID)}})
				break
			}
			return Step{Kind: StepAdmit, ID: a.RaftID, Node: a.ID, URL: a.Advertise.PeerURL, Why: "applies"}
		}
	}
	// A learner that was promoted for a voter that leaves has made the number of voters even. That voter
	// need not wait for more machines: without it, the cluster survives as many failures as with it.
	if goes && g.leaves(out) && n%2 == 0 && n < g.want && len(g.waiting) == 0 {
		return g.remove(out, "leaves")
	}
	for _, e := range g.voters { // a successor has this voter's address or name, and etcd accepts neither twice
		if g.dead(e) && slices.ContainsFunc(g.waiting, func(a *Answer) bool { return g.succeeds(a, e) }) {
			return g.remove(e, "makes-room")
		}
		if g.dead(e) && g.waitsForRoom(e) { // etcd's alarm about this voter's damaged data ends only when the voter is removed
			return g.remove(e, "no-room")
		}
		if g.atOnce(e) && len(g.waiting) == 0 {
			return g.remove(e, "leaves")
		}
	}
	return Step{}
}

// count decides how many voters are wanted: the number in the key /quorate/v1/members/voters, or else the number of
// voters with which the cluster was formed. The number changes once all live members that are not leaving are
// configured with the same new number.
func (g *governing) count() Step {
	g.want = g.l.Voters
	if g.want == 0 && g.s.Pledge != nil && g.s.Pledged() == g.home {
		g.want = g.s.Pledge.Voters
	}
	say, differ := 0, false
	for _, e := range g.l.List {
		n := g.v.Voters
		if a := g.of(e.Node); a != nil {
			n = a.Voters
		}
		if g.leaves(e) || !g.alive(e) {
			continue
		}
		differ = differ || say != 0 && n != say
		say = n
	}
	if differ {
		say = 0
	}
	switch {
	case say != 0 && say != g.want, g.l.Voters == 0 && g.want != 0 && len(g.waiting) > 0: // a node that joins later does not know the number of founders, so store it first
		return Step{Kind: StepVoters, Voters: cmp.Or(say, g.want), Why: "configured"}
	case g.want == 0: // no roster, no key, and the members' configurations differ
		g.want = len(g.voters)
	}
	return Step{}
}

// remove returns the step that removes a voter, but only if a quorum of the remaining voters is alive and up to
// date. If the voter is the leader, remove returns a step that transfers leadership first.
func (g *governing) remove(e ListEntry, why string) Step {
	var well []ListEntry
	for _, o := range g.voters {
		if o.ID != e.ID && (o.Node == g.s.ID || o.Near && g.alive(o)) {
			well = append(well, o)
		}
	}
	if rest := len(g.voters) - 1; rest == 0 || len(well) < Quorum(rest) {
		g.why = append(g.why, Reason{Code: "removal-waits", Nodes: []NodeRef{g.ref(e.Node)}, Have: len(well), Want: Quorum(rest)})
		return Step{}
	}
	if e.Node == g.s.ID {
		return Step{Kind: StepHandOn, ID: well[0].ID, Node: well[0].Node, URL: well[0].URL, Why: why}
	}
	return Step{Kind: StepRemove, ID: e.ID, Node: e.Node, URL: e.URL, Why: why}
}

// out returns the next voter to remove. Dead voters come first, then voters that leave. If there are
// too many voters, one that is not on the join list comes next. Last comes the follower with the
// highest node ID.
func (g *governing) out() (out ListEntry, goes bool) {
	rank := 0
	for _, e := range g.voters {
		k := 0
		switch {
		case g.dead(e):
			k = 4
		case g.leaves(e):
			k = 3
		case len(g.voters) > g.want && g.unnamed(e): // scaling down ends these machines
			k = 2
		case len(g.voters) > g.want && e.Node != g.s.ID:
			k = 1
		}
		if k > rank || k > 0 && k == rank && e.Node > out.Node {
			out, rank = e, k
		}
	}
	return out, rank > 0
}

// useless returns why a learner must be removed, or "". The parameter needed says that etcd's only place for a learner
// is in demand: another node waits to join, or a voter is to be replaced.
func (g *governing) useless(e ListEntry, needed bool) string {
	a := g.of(e.Node)
	switch {
	case slices.Contains(g.l.Corrupt, e.ID) && (a == nil || a.History == nil || a.Manual): // a learner that can heal is left to the comparison of checksums
		return "corrupt"
	case g.leaves(e):
		return "leaves"
	case e.Near:
		return ""
	case g.waitsForRoom(e):
		return "no-room"
	case g.full() && (!e.WasNear || e.Late >= briefLag): // sending it a snapshot makes the leader's file grow, until nobody can write
		return "copy-too-big"
	case !g.alive(e) && a != nil && a.Applies && (a.RaftID >= e.ID || a.Advertise.PeerURL != e.URL): // the IDs tell a wiped node from one that was just admitted
		return "id-spent"
	case !g.alive(e) && (needed && g.silent(e) >= goneLearner || g.displaced(e)):
		return "silent"
	case len(g.waiting) > 0 && !g.l.Paused && e.Late >= lateLearner+int(g.l.Used/lateBytes):
		return "late"
	}
	return ""
}

// dead reports whether this voter is permanently gone, as far as the leader can know.
func (g *governing) dead(e ListEntry) bool {
	if e.Node == g.s.ID || e.Near || g.alive(e) {
		return false
	}
	if a := g.of(e.Node); a != nil && a.Applies {
		return true
	}
	return g.silent(e) >= goneVoter || slices.Contains(g.l.Gone, e.Node) || g.displaced(e)
}

// displaced reports whether this member is silent and a new node waits at its address. A new node with the
// member's name displaces the member at once. A node with another name does so after goneStranger rounds. The
// delay matters: the member's machine may be only switched off, and its address reassigned. A node that claims
// the member's host name on the join list displaces the member at any address: that machine has another disk
// now.
func (g *governing) displaced(e ListEntry) bool {
	if g.of(e.Node) != nil {
		return false
	}
	name := g.name(e.Node)
	return slices.ContainsFunc(g.waiting, func(a *Answer) bool {
		return g.sameMachine(a, e) || SameURL(a.Advertise.PeerURL, e.URL) && a.New && (name != "" && a.Name == name || g.silent(e) >= goneStranger)
	})
}

func (g *governing) silent(e ListEntry) int {
	if g.l.Paused {
		return 0
	}
	return e.Silent
}

func (g *governing) leaves(e ListEntry) bool {
	a := g.of(e.Node)
	return e.Node == g.s.ID && g.s.Left || a != nil && a.Leaving || e.Learner && slices.Contains(g.l.Gone, e.Node) && !e.Near && !g.alive(e)
}

// atOnce reports whether an operator wants this voter removed without waiting for a replacement.
func (g *governing) atOnce(e ListEntry) bool {
	a := g.of(e.Node)
	return a != nil && a.Leaving && a.AtOnce || e.Node == g.s.ID && g.s.Left && g.v.AtOnce || slices.Contains(g.l.Gone, e.Node) && g.dead(e)
}

// alive reports whether the member's node says that the member runs. An answer alone is not enough: the node
// may be blocked, or have no disk. Older builds do not say which member runs.
func (g *governing) alive(e ListEntry) bool {
	a := g.of(e.Node)
	if a == nil || a.Changes {
		return e.Node == g.s.ID || a != nil && a.Runs == e.ID
	}
	return a.Member == g.home && !a.Leaderless
}

// of returns the node's answer from this round, or nil.
func (g *governing) of(node string) *Answer {
	for i := range g.v.Nodes {
		if g.v.Nodes[i].ID == node {
			return g.fresh(i)
		}
	}
	return nil
}

// name returns the last known name of that node.
func (g *governing) name(node string) string {
	for i := range g.v.Nodes {
		if a := g.answer(i); a != nil && a.ID == node {
			return a.Name
		}
	}
	if at, known := Find(g.s.Peers, node); known {
		return g.s.Peers[at].Name
	}
	return ""
}

// full reports whether the leader's database is too close to its quota to send a copy. The file grows during a copy,
// because freed pages are not reused until the copy ends.
//
// Writes that add data stop at the last sixteenth of the quota, the reserve. A copy may use half of that reserve, so
// a database that refuses such writes can still be copied. The other half keeps locks and deletes working.
func (g *governing) full() bool {
	reserve := g.l.Quota / 16
	return g.l.Quota > 0 && g.l.Used > g.l.Quota-reserve/2
}

// conflictsWith reports whether the member e has the answering node's ID or address.
func (a *Answer) conflictsWith(e ListEntry) bool {
	return a.ID == e.Node || SameURL(a.Advertise.PeerURL, e.URL)
}

// succeeds reports whether the answering node can be admitted only after the member e is removed.
func (g *governing) succeeds(a *Answer, e ListEntry) bool {
	return a.conflictsWith(e) || g.sameMachine(a, e)
}

// sameMachine reports whether the answering node and the member e claim the same host name on the join list. A
// machine must have only one vote. If its old member stayed listed, losing its new disk would cost the cluster
// two votes.
func (g *governing) sameMachine(a *Answer, e ListEntry) bool {
	return a.Is != "" && a.ID != e.Node && a.Is == g.is(e.Node)
}

// unnamed reports whether the join list has host names, and the member e is not a machine of that list.
func (g *governing) unnamed(e ListEntry) bool {
	at := g.advertised(e.Node)
	return g.named() && g.is(e.Node) == "" && !slices.ContainsFunc(g.v.Seeds, func(s Seed) bool { return s.Name == "" && addrText(s.Addr) == at })
}

// applicants returns the nodes that want to join, in the order in which they are let in. Nodes that never had a
// raft ID come first, so that a node that keeps failing does not block the others.
func (g *governing) applicants() []*Answer {
	var l []*Answer
	for i := range g.v.Nodes {
		a := g.fresh(i)
		if a == nil || !g.v.Nodes[i].Stable || !a.Applies || a.Home != g.home || slices.Contains(g.l.Resting, a.ID) ||
			slices.ContainsFunc(g.learners, func(e ListEntry) bool { return e.Node == a.ID }) {
			continue
		}
		if a.NoRoom { // that node shows the problem
			continue
		}
		if g.small(a) {
			g.why = append(g.why, Reason{Code: "database-small", Nodes: []NodeRef{g.ref(a.ID)}, Have: int(database(a.Database) >> 20), Want: int(g.v.Database >> 20)})
			continue
		}
		l = append(l, a)
	}
	slices.SortFunc(l, func(a, b *Answer) int { return cmp.Or(cmp.Compare(a.RaftID, b.RaftID), strings.Compare(a.ID, b.ID)) })
	return l
}

// GoneIn returns how much longer the member must be silent before it can be
// replaced for that reason alone.
func (e ListEntry) GoneIn() time.Duration {
	rounds := goneVoter
	if e.Learner {
		rounds = goneLearner
	}
	return time.Duration(max(0, rounds-e.Silent)) * CountEvery
}

// Alive returns what the node of the member e answered in this round, or nil, and whether that member runs.
func Alive(s State, v View, e ListEntry) (*Answer, bool) {
	g := governing{decision: decision{s: &s, v: &v}, home: s.MemberOf()}
	return g.of(e.Node), g.alive(e)
}
