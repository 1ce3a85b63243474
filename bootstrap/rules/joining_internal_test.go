package rules

import (
	"slices"
	"strings"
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
		d := decision{state: &State{ID: "new"}, view: &View{Nodes: tt.nodes}, plan: Plan{Home: home}}
		r := d.explainJoinWait()[0]
		var who []string
		for _, n := range r.Nodes {
			who = append(who, n.ID)
		}
		if r.Code != tt.code || !slices.Equal(who, tt.who) {
			t.Errorf("%s: %s about %v, want %s about %v", name, r.Code, who, tt.code, tt.who)
		}
	}
}

// A node without data names a take-over only on the member with the most writes, and only if that one would accept it.
func TestJoiningAdvisesAcceptedTakeOver(t *testing.T) {
	for _, lonely := range []bool{false, true} {
		for accepts, want := range map[bool]string{false: "peer status on n2", true: "peer take-over on n2"} {
			short, long := withLog(0, &History{End: 5}), withLog(1, &History{End: 9})
			long.TakesOver = &accepts
			v := healView(2)
			v.Data = DataNone
			v.Lonely = lonely
			v.Nodes = freshAnswers(short, long)
			p := Decide(State{ID: healID(2), Home: healHome}, v).Problems()[0]
			if !strings.Contains(p.Do, want) || strings.Contains(p.Do, "take-over") != accepts {
				t.Errorf("accepts: %t: %s: %s", accepts, p.Code, p.Do)
			}
		}
	}
}

// Two machines have stopped for a cluster that took over. The one with fewer writes would refuse to overrule it.
func TestTakenOverAdvisesAcceptedTakeOver(t *testing.T) {
	s := healState(0)
	s.Yields = &Yield{Home: Hash{8}, By: healID(7)}
	for end, want := range map[uint64]string{5: "peer take-over on n2", 9: "instead: peer take-over"} {
		v := healView(0)
		v.End.Index = end
		v.Nodes = freshAnswers(withLog(1, &History{End: 9}))
		if do := Decide(s, v).Problems()[0].Do; !strings.HasSuffix(do, want) {
			t.Errorf("with %d entries: %s", end, do)
		}
	}
}
