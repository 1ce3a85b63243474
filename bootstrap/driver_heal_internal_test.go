package bootstrap

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// countingMember counts checksum computations and alarm disarms.
type countingMember struct {
	Member
	checksums, disarms int
	alarmed            bool
}

func (m *countingMember) Revision() int64 { return 7 }
func (m *countingMember) Alarmed() bool   { return m.alarmed }

func (m *countingMember) Check(_ context.Context, c rules.Check) (rules.Check, error) {
	m.checksums++
	c.Sum, c.Witness = 1, true
	return c, nil
}

func (m *countingMember) Alarm(_ context.Context, raise bool, _ []rules.RaftID) error {
	m.alarmed = raise
	if !raise {
		m.disarms++
	}
	return nil
}

// The leader of an idle cluster compares checksums twice an hour. It disarms an alarm only after a comparison that
// started during that alarm.
func TestComparisonsAreDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &countingMember{}
		d := &Driver{ctx: t.Context(), cfg: DriverConfig{Member: m}}
		round := func() {
			d.leadComparison(rules.Comparison{Done: true, Agree: true, All: true}, m.alarmed)
			d.wg.Wait()
		}
		for began := time.Now(); time.Since(began) <= time.Hour; time.Sleep(memberInterval) {
			round()
		}
		if m.checksums != 3 {
			t.Fatalf("%d comparisons in an hour, with the first", m.checksums)
		}
		m.alarmed = true
		round()
		if m.checksums != 4 || m.disarms != 0 {
			t.Fatalf("after the alarm: %+v", m)
		}
		round()
		if m.disarms != 1 {
			t.Errorf("after the agreement: %+v", m)
		}
		d.beginCheck(nil)
	})
}
