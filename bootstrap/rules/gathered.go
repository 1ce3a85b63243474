package rules

// Gathered returns how many machines of the join list are in this node's cluster, and how many are a majority of that
// list. Two clusters cannot both have such a majority. If the list names no machine, a majority of the voters is used
// instead.
//
// Each member counts as being in the cluster. If the cluster wants fewer voters than that majority, its members alone
// may never be enough. The machines that have asked to join then count too.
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
