package admit

import (
	"testing"
	"testing/synctest"
	"time"
)

// A burst may wait, however long its queue is. A flood is rejected once the queue's throughput is known, although each
// admitted call was fast.
func TestLongQueueIsJudgedByThroughput(t *testing.T) {
	for _, c := range []struct {
		name       string
		interval   time.Duration // between two calls that leave
		overloaded bool
	}{{"a quick line", 10 * time.Microsecond, false}, {"a slow line", time.Millisecond, true}} {
		synctest.Test(t, func(t *testing.T) {
			const maxWait = time.Second
			limit, q := &AdaptiveLimit{Scale: time.Second}, new(WaitQueue)
			var granted []Grant
			for p, ok := q.TryAcquire(limit, 1); ok; p, ok = q.TryAcquire(limit, 1) {
				granted = append(granted, p)
			}
			var waiting []*Ticket
			for range 20_000 {
				waiting = append(waiting, q.Enqueue(1))
			}
			if q.Overloaded(limit, maxWait) {
				t.Errorf("%s is overloaded before it has moved", c.name)
			}
			for began := time.Now(); time.Since(began) <= minSampleTime; granted, waiting = granted[1:], waiting[1:] {
				time.Sleep(c.interval)
				q.Release(limit, granted[0], false)
				p, _ := q.Redeem(limit, waiting[0])
				granted = append(granted, p)
			}
			if got := q.Overloaded(limit, maxWait); got != c.overloaded {
				t.Errorf("%s is overloaded: %v", c.name, got)
			}
		})
	}
}

// Slow calls make a queue overloaded only while they are recent. Failed calls do not keep them recent.
func TestOldLatencyIsForgotten(t *testing.T) {
	for failing, overloaded := range map[time.Duration]bool{0: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			limit, q := &AdaptiveLimit{Scale: time.Second}, new(WaitQueue)
			call := func(took time.Duration, ok bool) {
				p, _ := q.TryAcquire(limit, 1)
				time.Sleep(took)
				q.Release(limit, p, ok)
			}
			for range 10 {
				call(5*time.Second, true)
			}
			for range failing / time.Second {
				call(time.Second, false)
			}
			for range MinPermits {
				q.TryAcquire(limit, 1)
			}
			q.Enqueue(4)
			if got := q.Overloaded(limit, time.Second); got != overloaded {
				t.Errorf("after calls have failed for %v, a burst is overloaded: %v", failing, got)
			}
		})
	}
}
