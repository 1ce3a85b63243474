package node

import (
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/members"
)

// Whose data a person may give up, and for which cluster.
func TestGivenUpFor(t *testing.T) {
	ours, theirs, third := bootstrap.Hash{1}, bootstrap.Hash{2}, bootstrap.Hash{3}
	member := bootstrap.State{ID: "a", Home: ours, Started: true, Member: true}
	list := func(near ...bool) (l []bootstrap.ListEntry) {
		for i, n := range near {
			l = append(l, bootstrap.ListEntry{ID: bootstrap.RaftID(i + 1), Node: string(rune('a' + i)), Near: n})
		}
		return l
	}
	of := func(clusters ...bootstrap.Hash) (l []bootstrap.NodeStatus) {
		for _, h := range clusters {
			l = append(l, bootstrap.NodeStatus{ID: h.Short(), Member: h, RPC: true})
		}
		return l
	}
	for name, tt := range map[string]struct {
		d       bootstrap.DriverStatus
		refused string
		home    bootstrap.Hash
	}{
		"the others have it all":              {bootstrap.DriverStatus{State: member, List: list(false, true, true), Leader: 2}, "", ours},
		"one of two is missing":               {bootstrap.DriverStatus{State: member, List: list(true, true, false), Leader: 2}, "no-quorum", ours},
		"of two voters each has it all":       {bootstrap.DriverStatus{State: member, List: list(true, true), Leader: 2}, "no-quorum", ours},
		"no leader":                           {bootstrap.DriverStatus{State: member, List: list(false, true, true)}, "no-quorum", ours},
		"removed meanwhile":                   {bootstrap.DriverStatus{State: member, List: list(true, true)[1:], Leader: 2}, "", ours},
		"another cluster answers":             {bootstrap.DriverStatus{State: member, List: list(true), Leader: 1, Nodes: of(ours, theirs)}, "", theirs},
		"but the own data is lost":            {bootstrap.DriverStatus{State: member, List: list(false, true, true), Leader: 2, Nodes: of(ours, theirs), Plan: bootstrap.Blocked}, "", ours},
		"two others answer":                   {bootstrap.DriverStatus{State: member, Nodes: of(theirs, third)}, "two-clusters", ours},
		"no data, and its cluster is no more": {bootstrap.DriverStatus{State: bootstrap.State{ID: "a", Home: ours}, Nodes: of(theirs)}, "", theirs},
		"no data":                             {bootstrap.DriverStatus{State: bootstrap.State{ID: "a"}}, "no-data", bootstrap.Hash{}},
		"another disk has the ID":             {bootstrap.DriverStatus{State: member, List: list(false, true, true), Leader: 2, Plan: bootstrap.Blocked, Problems: []problem.Problem{{Code: "disk-old"}}}, "disk-old", ours},
	} {
		home, err := members.GivenUpFor(tt.d)
		if codeOf(err) != tt.refused || home != tt.home {
			t.Errorf("%s: %v, %v; want %q, %v", name, home.Short(), err, tt.refused, tt.home.Short())
		}
	}
}
