package rules

// Gathered counts the machines of the join list, the configured list of machines at which a node looks for its cluster.
// The result have is how many of them are in this node's cluster. The result want is how many make a majority of the
// list. Two clusters cannot both have such a majority. If the list names no machine, any machine counts, and want is a
// majority of the configured number of voters.
//
// A machine is in the cluster if it is a member. But a cluster that is configured with fewer voters than the result
// want may never have that many members. In such a cluster, the machines that have asked to join count too.
func Gathered(s State, v View) (have, want int) {
	d, own := decision{s: &s, v: &v}, s.MemberOf()
	if want = Quorum(len(v.Seeds)); v.Open() || len(v.Seeds) == 0 {
		want = Quorum(v.Voters)
	}
	if own == (Hash{}) {
		return 0, want
	}
	listed := func(f Founder, is string) bool { return v.Open() || len(v.Seeds) == 0 || d.listedAs(f, is) }
	if listed(v.Advertise, v.Is) {
		have++
	}
	for i := range v.Nodes {
		if a := d.fresh(i); a != nil && listed(a.Advertise, a.Is) && (a.Member == own || v.Voters < want && a.Applies && a.Home == own) {
			have++
		}
	}
	return have, want
}
