package rules_test

import (
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// A learner that an operator declares lost is removed immediately, unless it is running.
func TestLostLearnerIsRemoved(t *testing.T) {
	const self, lost = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb"
	for near, want := range map[bool]rules.StepKind{false: rules.StepRemove, true: rules.StepNone} {
		s := rules.State{ID: self, Started: true, Member: true}
		l := rules.Leading{
			Voters: 1,
			Gone:   []string{lost},
			List:   []rules.ListEntry{{ID: 1, Node: self, UpToDate: true}, {ID: 2, Node: lost, Learner: true, UpToDate: near}},
		}
		step, _ := rules.Govern(s, rules.View{Own: rules.Own{Voters: 1}}, l)
		if step.Kind != want || (want != rules.StepNone && step.ID != 2) {
			t.Errorf("near %v: %+v, want %q", near, step, want)
		}
	}
}
