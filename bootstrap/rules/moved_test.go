package rules_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// Raft looks for a member where that member itself says that it is, and nowhere else.
func TestMoved(t *testing.T) {
	t.Parallel()
	const there = "https://10.60.0.2:4782"
	for name, c := range map[string]struct {
		change func(*governCase, *rules.PeerStatus)
		moved  bool
	}{
		"has another address":         {func(*governCase, *rules.PeerStatus) {}, true},
		"was let in, is no voter yet": {func(c *governCase, a *rules.PeerStatus) { a.Member, a.TargetCluster = rules.Hash{}, c.s.MemberOf() }, true},
		"never saw a quorum, nor did this node": {func(c *governCase, a *rules.PeerStatus) {
			a.Member = rules.Hash{}
			a.Started = true
			a.Pledge = c.s.Pledge
			c.s.Member = false
		}, true},
		"is where the list says":           {func(c *governCase, a *rules.PeerStatus) { a.Advertise.PeerURL = c.l.List[1].URL }, false},
		"answered in an earlier round":     {func(c *governCase, _ *rules.PeerStatus) { c.v.Nodes[0].Fresh = false }, false},
		"runs under another raft ID":       {func(_ *governCase, a *rules.PeerStatus) { a.RunningID++ }, false},
		"does not run":                     {func(_ *governCase, a *rules.PeerStatus) { a.RunningID = 0 }, false},
		"is in another cluster":            {func(_ *governCase, a *rules.PeerStatus) { a.Member = rules.Hash{1} }, false},
		"is another node with its raft ID": {func(_ *governCase, a *rules.PeerStatus) { a.ID = nodeID('x') }, false},
		"answers from two disks": {func(c *governCase, a *rules.PeerStatus) {
			b := *a
			b.Advertise.PeerURL = "https://10.60.0.9:4782"
			c.v.Nodes = append(c.v.Nodes, rules.Observation{ID: b.ID, Status: &b, Fresh: true})
		}, false},
	} {
		k := newGovernCase()
		a := k.v.Nodes[0].Status
		a.Advertise.PeerURL = there
		c.change(k, a)
		var want []rules.ListEntry
		if c.moved {
			e := k.l.List[1]
			e.URL = there
			want = append(want, e)
		}
		if got := rules.Astray(k.s, k.l.List, k.v.Nodes, nil); !slices.EqualFunc(got, want, func(a, b rules.ListEntry) bool { return reflect.DeepEqual(a, b) }) {
			t.Errorf("b %s: %+v, want %+v", name, got, want)
		}
	}
}
