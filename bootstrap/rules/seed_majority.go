package rules

// Gathered returns how many machines of the join list are in this node's cluster, and how many are a majority of that
// list. Two clusters cannot both have one. If the list names no machine, every machine counts, and want is a majority
// of the configured voters.
//
// Normally only members count. But a cluster that is configured with fewer than want voters may never have enough
// members. For example, a single voter and its learner are no majority of five machines. In such a cluster, machines
// that have asked to join count too.
func Gathered(s State, v View) (have, want int) {
	d, own := decision{state: &s, view: &v}, s.MemberOf()
	want = Quorum(len(v.Seeds))
	if v.Open() || len(v.Seeds) == 0 {
		want = Quorum(v.Voters)
	}
	if own == (Hash{}) {
		return 0, want
	}
	listed := func(f Founder, is string) bool { return v.Open() || len(v.Seeds) == 0 || d.isOnJoinList(f, is) }
	if listed(v.Advertise, v.Is) {
		have++
	}
	for i := range v.Nodes {
		st := d.freshStatus(i)
		if st == nil || !listed(st.Advertise, st.Is) {
			continue
		}
		countsAsApplicant := v.Voters < want && st.Applies && st.TargetCluster == own
		if st.Member == own || countsAsApplicant {
			have++
		}
	}
	return have, want
}
