package diagnosis

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

// votersFullProblem returns the problem of a cluster with several voters, of which too few have free space on their
// disks.
func (f Facts) votersFullProblem() (problem.Problem, bool) {
	if f.Driver == nil {
		return problem.Problem{}, false
	}
	voters := slices.DeleteFunc(slices.Clone(f.Driver.List), func(e rules.ListEntry) bool { return e.Learner })
	if len(voters) < 2 || (!f.Member.VoterSpaceLow && !f.Refusals.VotersFull) {
		return problem.Problem{}, false
	}
	var names []string
	for _, e := range voters {
		if m := (embed.MemberInfo{Name: e.Node, PeerURLs: []string{e.URL}}); slices.Contains(f.Member.LowVoters, uint64(e.ID)) {
			names = append(names, nameOf(m, f.node(m)))
		}
	}
	where, do := "some voters", "see on a voter which they are, and free space there: peer status"
	if len(names) > 0 {
		where, do = strings.Join(names, " and "), "free space there; see there how much: peer status"
	}
	return problem.Problem{
		Code: "leader-space-low",
		What: "the cluster rejects writes that add data, because too few machines have free space",
		Why:  "the disk is nearly full on " + where + ", and the other voters are not a quorum; locks, deletes and the draining of queues still work",
		Do:   do,
	}, true
}
