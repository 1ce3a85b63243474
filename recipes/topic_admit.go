package recipes

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/admit"
)

const (
	mostPublishing = 64 << 20 // bytes of the messages that wait in one client; past it Publish returns ErrBusy
	publishCost    = 1 << 10  // bytes that a waiting message counts beside its size

	fewPublishing = 512 << 10 // bytes that may wait, however slow the cluster is
)

// A publishLoad is the messages of one client that are being published. Most of a flood waits for a trim or
// for its batch, where the client's writes do not see it.
type publishLoad struct {
	mu      sync.Mutex
	waiting int // bytes

	// The pace since more than a few wait. Before that it shows only how much the callers ask for.
	pace admit.Pace // in bytes; zero while few wait
}

// refusal returns why one more message must not wait, or "". It may wait for patience.
func (l *publishLoad) refusal(cost int, patience time.Duration) string {
	switch {
	case l.waiting > 0 && l.waiting+cost > mostPublishing:
		return fmt.Sprintf("this process has %d MiB of messages that wait to be published, which is the limit", mostPublishing>>20)
	case l.pace.Wait(l.waiting) > patience:
		return "this process publishes faster than the members can store, so the message would wait too long"
	}
	return ""
}

// turnsAway returns an error if enter would refuse even the smallest message.
func (l *publishLoad) turnsAway(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pace == (admit.Pace{}) || l.refusal(publishCost, patienceOf(ctx)) == "" {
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
	if l.pace == (admit.Pace{}) {
		l.pace = admit.NewPace()
	}
	if refusal = l.refusal(cost, patienceOf(ctx)); refusal == "" {
		l.waiting += cost
	}
	return refusal
}

func (l *publishLoad) leave(cost int, published bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if published && l.pace != (admit.Pace{}) {
		l.pace.Note(cost)
	}
	if l.waiting -= cost; l.waiting <= fewPublishing {
		l.pace = admit.Pace{}
	}
}
