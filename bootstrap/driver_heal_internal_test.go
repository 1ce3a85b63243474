package bootstrap

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// countingMember is a member that only counts how often its data is read, and its alarm is lifted.
type countingMember struct {
	CheckedMember
	sums, lifts int
	alarmed     bool
}

func (m *countingMember) Revision() int64 { return 7 }
func (m *countingMember) Alarmed() bool   { return m.alarmed }

func (m *countingMember) Sum(context.Context, int64) (uint64, bool, error) {
	m.sums++
	return 1, true, nil
}

func (m *countingMember) Alarm(_ context.Context, raise bool, _ []RaftID) error {
	m.alarmed = raise
	if !raise {
		m.lifts++
	}
	return nil
}

// The leader of an idle cluster has the data compared twice an hour. It lifts an alarm only after a comparison that
// began during that alarm.
func TestComparisonsAreDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &countingMember{}
		d := &Driver{ctx: t.Context()}
		d.checks.member = m
		round := func() {
			d.leadComparison(rules.Comparison{Done: true, Agree: true, All: true}, m.alarmed)
			d.wg.Wait()
		}
		for began := time.Now(); time.Since(began) <= time.Hour; time.Sleep(memberInterval) {
			round()
		}
		if m.sums != 3 {
			t.Fatalf("%d comparisons in an hour, with the first", m.sums)
		}
		m.alarmed = true
		round()
		if m.sums != 4 || m.lifts != 0 {
			t.Fatalf("after the alarm: %+v", m)
		}
		round()
		if m.lifts != 1 {
			t.Errorf("after the agreement: %+v", m)
		}
		d.beginCheck(nil)
	})
}
