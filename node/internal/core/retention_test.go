package core

import (
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

func TestHistoryIncludes(t *testing.T) {
	entry := rules.Mark{Index: 100, Term: 3, Sum: 7}
	for name, tt := range map[string]struct {
		applied uint64
		mark    rules.Mark
		want    bool
	}{
		"the same term":                   {105, rules.Mark{Index: 105, Term: 3}, true},
		"a later election":                {105, rules.Mark{Index: 101, Term: 4}, true},
		"rolled back":                     {90, rules.Mark{Index: 90, Term: 3}, false},
		"rolled back, and written beyond": {200, rules.Mark{Index: 80, Term: 4}, false},
		"another entry at that index":     {200, rules.Mark{Index: 100, Term: 3, Sum: 8}, false},
	} {
		foreign := &rules.History{Cluster: 2, Marks: []rules.Mark{{Index: 1, Term: 9}}}
		logs := []*rules.History{nil, foreign, {Cluster: 1, Marks: []rules.Mark{tt.mark}}}
		if got := historyIncludes(entry, 1, tt.applied, logs); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestLeavesGracefully(t *testing.T) {
	if !leavesGracefully(rules.State{Left: true}) {
		t.Error("a healthy member does not leave gracefully")
	}
	for _, s := range []rules.State{{}, {Left: true, Differs: true}, {Left: true, ReportedStarts: 1}, {Left: true, Superseded: &rules.Supersession{}}} {
		if leavesGracefully(s) {
			t.Errorf("%+v leaves gracefully", s)
		}
	}
}
