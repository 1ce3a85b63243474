package rules

import (
	"slices"
	"testing"
)

// A joining node blames an older version only if that version may be the one that leads.
func TestJoiningBlamesOldLeader(t *testing.T) {
	home := Hash{1}
	list := []ListEntry{{ID: 1, Node: "a"}, {ID: 2, Node: "b"}, {ID: 3, Node: "c"}}
	old := func(id string) Seen { return Seen{ID: id, Fresh: true, Answer: &Answer{ID: id, Member: home}} }
	follows := func(leader RaftID) Seen {
		return Seen{ID: "c", Fresh: true, Answer: &Answer{ID: "c", Member: home, Changes: true, Runs: 3, Leader: leader, List: list}}
	}
	for name, tt := range map[string]struct {
		nodes []Seen
		code  string
		who   []string
	}{
		"only old members answer":         {[]Seen{old("a"), old("b")}, "leader-old", []string{"a", "b"}},
		"one of two old members leads":    {[]Seen{old("a"), old("b"), follows(2)}, "leader-old", []string{"b"}},
		"the leader does not answer here": {[]Seen{old("a"), follows(2)}, "leader-silent", []string{"a", "c"}},
	} {
		d := decision{s: &State{ID: "new"}, v: &View{Nodes: tt.nodes}, plan: Plan{Home: home}}
		r := d.joining()[0]
		var who []string
		for _, n := range r.Nodes {
			who = append(who, n.ID)
		}
		if r.Code != tt.code || !slices.Equal(who, tt.who) {
			t.Errorf("%s: %s about %v, want %s about %v", name, r.Code, who, tt.code, tt.who)
		}
	}
}
