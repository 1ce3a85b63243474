package observe

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// advanceTime lets time pass, and waits for the timers that fall due.
func advanceTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, events := newRecordingObserver()
		ctx, cancel := context.WithCancel(t.Context())
		of := Hang{Kind: "queue", Name: "jobs", Owner: "a:1"}
		prompt := o.Watch(ctx, of, time.Minute)
		first := o.Watch(ctx, of, time.Minute)
		second := o.Watch(ctx, of, time.Minute)
		advanceTime(time.Hour)
		cancel()
		advanceTime(time.Minute - 1)
		prompt()
		if o.Meter.Hangs() != nil {
			t.Errorf("within the TTL: %v", o.Meter.Hangs())
		}
		advanceTime(time.Hour + 1)
		of.Count, of.Age = 2, time.Hour+time.Minute
		if got := o.Meter.Hangs(); !slices.Equal(got, []Hang{of}) || len(*events) != 2 || (*events)[0].Type != "callback_hung" {
			t.Errorf("after the TTL: %v, and the events %v", got, *events)
		}
		first()
		second()
		if o.Meter.Hangs() != nil {
			t.Errorf("after they have returned: %v", o.Meter.Hangs())
		}
	})
}

// A process reports a hung callback to its node until the callback returns or the process exits.
func TestHangsOfOtherProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var node Meter
		o, _ := newRecordingObserver()
		killed := make(chan struct{})
		o.Meter.Moved = func() {
			sent, _ := json.Marshal(o.Meter.Take())
			var rows []Row
			select {
			case <-killed:
			default:
				json.Unmarshal(sent, &rows)
			}
			for _, r := range rows {
				node.Add(r)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		of := Hang{Kind: "lock", Name: "x\x1b", Owner: "a:1"}
		returned := o.Watch(ctx, of, time.Second)
		advanceTime(time.Hour)
		if got := node.Hangs(); len(got) != 1 || got[0].Age != time.Hour || got[0].Name != "x\uFFFD" || node.Rows() != nil {
			t.Errorf("the node knows %v, and counts %v", got, node.Rows())
		}
		returned()
		if node.Hangs() != nil {
			t.Errorf("after it has returned: %v", node.Hangs())
		}
		defer o.Watch(ctx, of, time.Second)()
		advanceTime(time.Minute)
		close(killed)
		advanceTime(healthTTL + 1)
		if node.Hangs() != nil {
			t.Errorf("after its process was killed: %v", node.Hangs())
		}
	})
}
