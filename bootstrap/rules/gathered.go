package rules

// Gathered counts how many machines of the join list are in this node's cluster. The join list is the configured list
// of machines at which a node looks for its cluster. The first result is that count. The second result is the size of a
// majority of the list; two clusters cannot both reach it. If the list names no machine, every machine counts, and the
// second result is a majority of the configured number of voters.
//
// Normally only members count. Machines that have asked to join count too if the configured number of voters is below a
// majority of the list. Such a cluster may never have enough members. For example, a cluster with one voter and one
// learner has two members, but a list of five machines needs three.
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
