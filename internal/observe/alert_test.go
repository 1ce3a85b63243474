package observe

import (
	"encoding/json"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

func TestAlertsOfOtherProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var node Meter
		var killed atomic.Bool
		var reports atomic.Int32
		o, _ := newRecordingObserver()
		o.Meter.Moved = func() {
			reports.Add(1)
			sent, _ := json.Marshal(o.Meter.Take())
			var rows []Row
			if !killed.Load() {
				json.Unmarshal(sent, &rows)
			}
			for _, r := range rows {
				node.Add(r)
			}
		}
		shows := func(when string, want ...problem.Problem) {
			t.Helper()
			if got := node.Alerts(); !slices.Equal(got, want) {
				t.Errorf("%s the node shows %v, not %v", when, got, want)
			}
		}
		a := o.Alert()
		defer a.Set()
		p := problem.Problem{Code: "setting-refused", What: "a\x1b", Why: "b\nc"}
		a.Set(p, problem.Problem{Code: "no-quorum"})
		advanceTime(time.Hour)
		shows("after an hour", problem.Problem{Code: p.Code, What: "a\uFFFD", Why: "b; c"})
		a.Set()
		shows("after the end")
		reports.Store(0)
		a.Set()
		advanceTime(time.Hour)
		if n := reports.Load(); n > 0 {
			t.Errorf("%d reports without a problem", n)
		}
		a.Set(p)
		killed.Store(true)
		advanceTime(healthTTL + 1)
		shows("after a kill")
	})
}
