package admit

import (
	"testing"
	"testing/synctest"
	"time"
)

// A burst may wait, however long its queue is. A flood is refused once the queue has shown its pace, although each call
// that got in was quick.
func TestLongLine(t *testing.T) {
	for _, c := range []struct {
		name     string
		each     time.Duration // between two calls that leave
		hopeless bool
	}{{"a quick line", 10 * time.Microsecond, false}, {"a slow line", time.Millisecond, true}} {
		synctest.Test(t, func(t *testing.T) {
			const maxWait = time.Second
			b, l := &Bound{Scale: time.Second}, new(WaitQueue)
			var in []Pass
			for p, ok := l.Take(b, 1); ok; p, ok = l.Take(b, 1) {
				in = append(in, p)
			}
			var waiting []*Ticket
			for range 20_000 {
				waiting = append(waiting, l.Join(1))
			}
			if l.Hopeless(b, maxWait) {
				t.Errorf("%s is hopeless before it has moved", c.name)
			}
			for began := time.Now(); time.Since(began) <= paceKnown; in, waiting = in[1:], waiting[1:] {
				time.Sleep(c.each)
				l.Leave(b, in[0], false)
				p, _ := l.Redeem(b, waiting[0])
				in = append(in, p)
			}
			if got := l.Hopeless(b, maxWait); got != c.hopeless {
				t.Errorf("%s is hopeless: %v", c.name, got)
			}
		})
	}
}

// Slow answers make a queue hopeless only while they are recent. Calls that fail do not keep them recent.
func TestSlowAnswersAreForgotten(t *testing.T) {
	for failing, hopeless := range map[time.Duration]bool{0: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			b, l := &Bound{Scale: time.Second}, new(WaitQueue)
			call := func(took time.Duration, ok bool) {
				p, _ := l.Take(b, 1)
				time.Sleep(took)
				l.Leave(b, p, ok)
			}
			for range 10 {
				call(5*time.Second, true)
			}
			for range failing / time.Second {
				call(time.Second, false)
			}
			for range Least {
				l.Take(b, 1)
			}
			l.Join(4)
			if got := l.Hopeless(b, time.Second); got != hopeless {
				t.Errorf("after calls have failed for %v, a burst is hopeless: %v", failing, got)
			}
		})
	}
}
