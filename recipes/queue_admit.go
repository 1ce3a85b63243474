package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/line"
)

// These bound the writes of one client that wait for their turn. Without a bound, a flood would
// fill the memory, and each write would be sent only when its caller has given up.
const (
	mostWaiting      = 32_768
	mostWaitingBytes = 64 << 20
	longestWait      = 3500 * time.Millisecond
)

// errCrowded is made once, since a flood gets it many times.
var errCrowded = &problem.Error{Problem: problem.Problem{
	Code: "busy", What: "the cluster is overloaded, and the request had no effect",
	Why: fmt.Sprintf("this process writes faster than the members can apply; a write may wait for a quarter of its caller's time and at most %v, behind at most %d writes and %d MiB",
		longestWait, mostWaiting, mostWaitingBytes>>20),
	Do: line.TryLater,
}, Err: ErrBusy}

// A load is what waits to be sent.
type load struct {
	writes, bytes int
	round         time.Duration // how long recent groups took; 0 if that says nothing
}

// groups returns about how many groups the load fills.
func (l load) groups() int { return max(l.writes/fullGroup, l.bytes/mostBytes) }

// refuses reports whether one more write must be refused, if it may wait for patience.
func (l load) refuses(patience time.Duration) bool {
	if l.writes >= mostWaiting || l.bytes >= mostWaitingBytes {
		return true
	}
	return l.groups() > 0 && l.round*time.Duration(l.groups())/mostGroups > patience
}

// admit returns an error that wraps ErrBusy if a new write would wait too long. A caller that adds
// data asks before it prepares its write. Callers at the same moment may pass the bound by one write
// each.
func (g *writes) admit(ctx context.Context) error {
	g.mu.Lock()
	l := load{writes: len(g.waiting), bytes: g.bytes, round: g.round}
	if g.doubt {
		l.round = 0 // this may be an election, after which all that waits is sent quickly
	}
	g.mu.Unlock()
	if l.groups() > 0 && l.refuses(patienceOf(ctx)) {
		return errCrowded
	}
	return nil
}

// patienceOf is the longest expected wait with which a write is accepted. As at a member's door, that is a
// quarter of its caller's time.
func patienceOf(ctx context.Context) time.Duration {
	return max(admit.Patience(ctx, 4*longestWait)/2, 0)
}

// answering reports whether the cluster has answered a group since began, and lately. A caller
// that has waited in vain then waited for other writes, and not for a majority.
func (g *writes) answering(began line.Instant) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.doubt && g.heard > began && time.Duration(g.c.engine.Clock.Now()-g.heard) < max(2*g.round, time.Second)
}
