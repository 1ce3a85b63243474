package diagnosis

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
)

// forkProblem returns the problem of a member that a leader refuses, and of that leader. It needs only the raft port.
// Once the driver has compared the logs, its problem replaces this one.
func (f Facts) forkProblem() (problem.Problem, bool) {
	replaces := func(p problem.Problem) bool { return problem.Hides(p.Code, "history-conflict") }
	var why string
	switch {
	case f.Phase == Stopped, f.Driver != nil && slices.ContainsFunc(f.Driver.Problems, replaces):
		return problem.Problem{}, false
	case f.Member.Refused != nil:
		why = "this raft leader lacks writes that were committed on " + f.namesOf(f.Member.Refused)
	case f.Member.RefusedBy != nil:
		why = "this machine has committed writes that are missing on " + f.namesOf(f.Member.RefusedBy) + ", the raft leader"
	default:
		return problem.Problem{}, false
	}
	return problem.Problem{
		Code: "history-conflict",
		What: "replication has stopped, because it would overwrite committed writes",
		Why:  why + ", as after a rollback of disks",
		Do: "keep the machines running, until the status says how to keep either side; " +
			"if that takes over a minute, open the cluster RPC port (4781 by default) between them",
	}, true
}

func (f Facts) namesOf(ids []uint64) string {
	var names []string
	for _, m := range f.List {
		if slices.Contains(ids, m.ID) {
			names = append(names, nameOf(m, f.node(m)))
		}
	}
	if names == nil {
		return "another machine"
	}
	return strings.Join(names, " and ")
}
