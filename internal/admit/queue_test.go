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
		name     string
		each     time.Duration // between two calls that leave
		hopeless bool
	}{{"a quick line", 10 * time.Microsecond, false}, {"a slow line", time.Millisecond, true}} {
		synctest.Test(t, func(t *testing.T) {
			const maxWait = time.Second
			b, l := &AdaptiveLimit{Scale: time.Second}, new(WaitQueue)
			var in []Grant
			for p, ok := l.TryAcquire(b, 1); ok; p, ok = l.TryAcquire(b, 1) {
				in = append(in, p)
			}
			var waiting []*Ticket
			for range 20_000 {
				waiting = append(waiting, l.Enqueue(1))
			}
			if l.Overloaded(b, maxWait) {
				t.Errorf("%s is overloaded before it has moved", c.name)
			}
			for began := time.Now(); time.Since(began) <= minSampleTime; in, waiting = in[1:], waiting[1:] {
				time.Sleep(c.each)
				l.Release(b, in[0], false)
				p, _ := l.Redeem(b, waiting[0])
				in = append(in, p)
			}
			if got := l.Overloaded(b, maxWait); got != c.hopeless {
				t.Errorf("%s is overloaded: %v", c.name, got)
			}
		})
	}
}

// Slow calls make a queue overloaded only while they are recent. Failed calls do not keep them recent.
func TestOldLatencyIsForgotten(t *testing.T) {
	for failing, hopeless := range map[time.Duration]bool{0: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			b, l := &AdaptiveLimit{Scale: time.Second}, new(WaitQueue)
			call := func(took time.Duration, ok bool) {
				p, _ := l.TryAcquire(b, 1)
				time.Sleep(took)
				l.Release(b, p, ok)
			}
			for range 10 {
				call(5*time.Second, true)
			}
			for range failing / time.Second {
				call(time.Second, false)
			}
			for range MinPermits {
				l.TryAcquire(b, 1)
			}
			l.Enqueue(4)
			if got := l.Overloaded(b, time.Second); got != hopeless {
				t.Errorf("after calls have failed for %v, a burst is overloaded: %v", failing, got)
			}
		})
	}
}
