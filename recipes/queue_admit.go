package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/session"
)

// These bound the writes of one client that wait to be sent. Without a bound, a flood would fill the memory, and each
// write would be sent only when its caller has given up.
const (
	maxWaiting      = 32_768
	maxWaitingBytes = 64 << 20
	maxWriteWait    = 3500 * time.Millisecond
)

// errWriteQueueFull is preallocated, since an overload returns it many times.
var errWriteQueueFull = &problem.Error{Problem: problem.Problem{
	Code: "busy", What: "the cluster is overloaded, and the request had no effect",
	Why: fmt.Sprintf("this process writes faster than the members can apply; "+
		"a write may wait for a quarter of its caller's time and at most %v, behind at most %d writes and %d MiB",
		maxWriteWait, maxWaiting, maxWaitingBytes>>20),
	Do: session.OverloadAdvice,
}, Err: ErrBusy}

// A writeLoad describes a committer's pending writes.
type writeLoad struct {
	writes, bytes int
	roundTrip     time.Duration // of recent groups; 0 if unknown
}

// groups returns about how many groups the load fills.
func (l writeLoad) groups() int { return max(l.writes/fullGroupSize, l.bytes/maxGroupBytes) }

// rejects reports whether one more write must be rejected, if it may wait for maxWait.
func (l writeLoad) rejects(maxWait time.Duration) bool {
	if l.writes >= maxWaiting || l.bytes >= maxWaitingBytes {
		return true
	}
	return l.groups() > 0 && l.roundTrip*time.Duration(l.groups())/maxGroupsInFlight > maxWait
}

// admit returns an error that wraps ErrBusy if a new write would wait too long. Callers that add data call it before
// they prepare the write. Concurrent callers may exceed the bound by one write each.
func (cm *committer) admit(ctx context.Context) error {
	cm.mu.Lock()
	l := writeLoad{writes: len(cm.pending), bytes: cm.bytes, roundTrip: cm.roundTrip}
	if cm.unconfirmed {
		l.roundTrip = 0 // possibly an election, after which pending writes drain quickly
	}
	cm.mu.Unlock()
	if l.groups() > 0 && l.rejects(maxWaitOf(ctx)) {
		return errWriteQueueFull
	}
	return nil
}

// maxWaitOf is the longest expected wait with which a write is accepted. As in a member's admission control, that is a
// quarter of its caller's time.
func maxWaitOf(ctx context.Context) time.Duration {
	return max(admit.MaxWait(ctx, 4*maxWriteWait)/2, 0)
}

// isResponsive reports whether a group got a response recently, and after began. If so, a caller that timed out was
// waiting for other writes, not for a quorum.
func (cm *committer) isResponsive(began session.Instant) bool {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	return !cm.unconfirmed && cm.lastResponse > began && time.Duration(cm.c.engine.Clock.Now()-cm.lastResponse) < max(2*cm.roundTrip, time.Second)
}
