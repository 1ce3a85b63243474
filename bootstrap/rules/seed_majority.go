package rules

import "slices"

// Gathered returns how many machines of the join list are in this node's cluster, and how many are a majority of that
// list. Two clusters cannot both have one. If the list names no machine, every machine counts, and want is a majority
// of the configured voters.
//
// Normally only members count. But a cluster that is configured with fewer than want voters may never have enough
// members. For example, a single voter and its learner are no majority of five machines. In such a cluster, machines
// that have asked to join count too.
func Gathered(s State, v View) (have, want int) {
	d, own := newDecision(&s, &v), s.MemberOf()
	want = v.joinMajority()
	if own == (Hash{}) {
		return 0, want
	}
	if d.countsForMajority(v.Advertise, v.ClaimedName) {
		have++
	}
	for i := range v.Nodes {
		st := d.freshStatus(i)
		if st == nil || !d.countsForMajority(st.Advertise, st.ClaimedName) {
			continue
		}
		countsAsApplicant := v.Voters < want && st.Applies && st.TargetCluster == own
		if st.Member == own || countsAsApplicant {
			have++
		}
	}
	return have, want
}

func (v *View) listsNoMachine() bool { return v.Open() || len(v.Seeds) == 0 }

func (v *View) joinMajority() int {
	if v.listsNoMachine() {
		return Quorum(v.Voters)
	}
	return Quorum(len(v.Seeds))
}

func (d *decision) countsForMajority(f Founder, host string) bool {
	return d.view.listsNoMachine() || d.isOnJoinList(f, host)
}

// isNeededForMajority reports whether restored data waits for machines like this applicant.
func (g *governor) isNeededForMajority(applicant *PeerStatus) bool {
	return g.leading.Gathering && g.countsForMajority(applicant.Advertise, applicant.ClaimedName)
}

// mustMakeRoom reports whether the member e is not on the join list, and holds a place that [Gathered] needs for a
// listed applicant. Counting that applicant without a place is no alternative: it could move on, and count for a second
// cluster.
//
// It implements the rule "room for the list".
func (g *governor) mustMakeRoom(e ListEntry) bool {
	isFull := len(g.leading.List) > g.wantVoters
	canAdmit := !g.isNearQuota() && !g.leading.Outgrown
	if !isFull || !canAdmit || !slices.ContainsFunc(g.waiting, g.isNeededForMajority) {
		return false
	}
	if have, want := Gathered(*g.state, *g.view); have >= want || g.view.Voters < want {
		return false
	}
	st := g.nodeStatus(e.Node)
	return e.Node != g.state.ID && st != nil && st.ClaimedName == "" && !g.countsForMajority(st.Advertise, st.ClaimedName)
}
