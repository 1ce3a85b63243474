package recipes

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	mostPublishing = 64 << 20 // bytes of the messages that wait in one client; past it Publish returns ErrBusy
	publishCost    = 1 << 10  // bytes that a waiting message counts beside its size

	fewPublishing = 512 << 10              // bytes that may wait, however slow the cluster is
	paceKnown     = 100 * time.Millisecond // after which a crowd's pace is judged
	paceSpan      = 4 * time.Second        // over which it is measured, about
)

// A publishLoad is the messages of one client that are being published. Most of a flood waits for a trim or
// for its batch, where the client's writes do not see it.
type publishLoad struct {
	mu      sync.Mutex
	waiting int // bytes

	// The pace since more than a few wait. Before that it shows only how much the callers ask for.
	since time.Time // zero while few wait
	done  int       // bytes
}

// refusal returns why one more message must not wait, or "". It may wait for patience.
func (l *publishLoad) refusal(cost int, now time.Time, patience time.Duration) string {
	switch took := now.Sub(l.since); {
	case l.waiting > 0 && l.waiting+cost > mostPublishing:
		return fmt.Sprintf("this process has %d MiB of messages that wait to be published, which is the limit", mostPublishing>>20)
	case l.since.IsZero() || l.done == 0 || took < paceKnown: // it may be an election, after which all goes quickly
	case took.Seconds()*float64(l.waiting)/float64(l.done) > patience.Seconds():
		return "this process publishes faster than the members can store, so the message would wait too long"
	}
	return ""
}

// turnsAway returns an error if enter would refuse even the smallest message.
func (l *publishLoad) turnsAway(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() || l.refusal(publishCost, time.Now(), patienceOf(ctx)) == "" {
		return nil
	}
	return errCrowded
}

// enter counts a message, unless it returns why that is refused. leave must follow.
func (l *publishLoad) enter(ctx context.Context, cost int) (refusal string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting+cost <= fewPublishing {
		l.waiting += cost
		return ""
	}
	now := time.Now()
	if took := now.Sub(l.since); l.since.IsZero() {
		l.since, l.done = now, 0
	} else if took > paceSpan {
		l.since, l.done = now.Add(-took/2), l.done/2
	}
	if refusal = l.refusal(cost, now, patienceOf(ctx)); refusal == "" {
		l.waiting += cost
	}
	return refusal
}

func (l *publishLoad) leave(cost int, published bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if published {
		l.done += cost
	}
	if l.waiting -= cost; l.waiting <= fewPublishing {
		l.since = time.Time{}
	}
}
