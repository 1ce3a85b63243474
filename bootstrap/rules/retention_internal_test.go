package rules

import (
	"slices"
	"testing"
)

// twoOfThree has two voters that run, and a third machine.
func twoOfThree(third machine) site {
	voter := machine{runs: true, listed: true, member: true}
	return site{n: 3, want: 3, machines: [6]machine{voter, voter, third}}
}

// TestSearchKeep tries every combination of reasons for which a node retains its old data.
func TestSearchKeep(t *testing.T) {
	const givenUp, removed, damaged, longer, differs, newcomer, empty, alone = 1, 2, 4, 8, 16, 32, 64, 128
	seen := map[Retention]bool{}
	for causes := range 256 {
		is := func(cause int) bool { return causes&cause != 0 }
		w := twoOfThree(machine{member: true})
		s, v := w.state(2), w.view(2)
		s.Member, v.Removed = !is(newcomer), is(removed)
		lead := v.Nodes[0].Status.History
		lead.End, lead.Marks = 5, []Mark{{Index: 5, Term: 2}}
		if !is(empty) {
			v.Log.End, v.Log.Committed = 5, 5
		}
		if is(differs) {
			v.Log.End, v.Log.Marks = 5, []Mark{{Index: 5, Term: 3}}
		}
		if is(longer) {
			v.Log.End, v.Log.Committed = 6, 6
		}
		if is(givenUp) {
			v.GiveUp = healHome
		}
		if is(damaged) {
			v.FileCorruption = "a page is unreadable"
		}
		if is(alone) {
			v.Nodes = nil
		}
		p := Decide(s, v)
		if p.Kind != Expel {
			continue
		}
		seen[p.Retention] = true
		forOperator := is(givenUp) || (is(longer|differs) && !is(alone))
		if forOperator != (p.Retention == RetainForOperator) || (p.Retention == RetainEmpty && v.Log.End > 0) {
			t.Fatalf("causes %08b: %q", causes, p.Retention)
		}
		v.GiveUp = Hash{}
		if again := Decide(Apply(s, p), v); again.Retention != "" {
			t.Fatalf("causes %08b: after a crash, %q becomes %q", causes, p.Retention, again.Retention)
		}
	}
	if len(seen) != 4 {
		t.Errorf("only %v", seen)
	}
}

// TestSearchExpired tries each sequence of up to six directories.
func TestSearchExpired(t *testing.T) {
	var grow func(kept []Retention)
	grow = func(kept []Retention) {
		stays := map[Retention]bool{RetainEmpty: true} // that a newer one of its kind stays, or none needs to
		for i, k := range slices.Backward(kept) {
			if want := k != RetainForOperator && stays[k]; Expired(kept, i) != want {
				t.Fatalf("%v: want %t for %d", kept, want, i)
			}
			stays[k] = true
		}
		for _, k := range []Retention{RetainForOperator, RetainHealed, RetainRemoved, RetainEmpty} {
			if len(kept) < 6 {
				grow(append(kept, k))
			}
		}
	}
	grow(nil)
}

// A node without disk space starts no member, even if it was admitted, and is removed from the list.
func TestNoSpaceForReplica(t *testing.T) {
	for _, learner := range []bool{true, false} {
		w := twoOfThree(machine{listed: true, learner: learner, full: true})
		s, v := w.state(2), w.view(2)
		s.RaftID, v.Data = 0, DataNone
		if p := Decide(s, v); (p.Kind == Enter) != learner {
			t.Fatalf("with disk space: %+v", p)
		}
		v.NoSpace = "it lacks 5 MiB"
		if p := Decide(s, v); p.Kind != Join || p.Waiting[0].Code != "copy-no-room" {
			t.Errorf("without disk space: %+v", p)
		}
		if step, _ := Govern(w.state(0), w.view(0), Leading{List: w.list(), Voters: 3}); step.Why != "no-room" {
			t.Errorf("the leader: %+v", step)
		}
	}
}
