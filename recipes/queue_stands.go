package recipes

import (
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/session"
)

// takenWithin is how soon a free handler of any process takes a ready item. If an item waits for longer, all
// handlers are busy.
const takenWithin = session.Instant(5 * time.Second)

// A standstill tells the node while a consumer's queue stands. The consumer's loop owns it.
type standstill struct {
	alert   *observe.Alert
	waiting session.Instant // since when items have waited while this consumer was busy; 0 if they do not
}

// judgeLocked sets or clears the problem queue-stands. It returns when time alone may change the verdict, or 0.
func (s *standstill) judgeLocked(k *consumer, now session.Instant) (again session.Instant) {
	stands, again := s.standsLocked(k, now)
	if !stands {
		s.alert.Set()
		return again
	}
	seen := k.q.backlog.Progress
	do := "wait, if it is a long job; otherwise fix what the handlers wait for, or restart that process"
	if !k.of.kind.Gated { // no command shows a condition queue
		do += fmt.Sprintf("; to see the items: peer queue show %s", problem.Name(k.of.name))
	}
	s.alert.Set(problem.Problem{Code: "queue-stands",
		What: fmt.Sprintf("queue %q is stalled: items are waiting, and none has finished for more than %v", k.of.shown(), seen.Patience().Round(time.Second)),
		Why: fmt.Sprintf("all handlers are busy; those of the process %s may hang, or it may be a long job; earlier items took a tenth of that time at most",
			k.c.opt.Owner),
		Do: do})
	return again
}

func (s *standstill) standsLocked(k *consumer, now session.Instant) (stands bool, again session.Instant) {
	busy := k.share.Out > 0 && len(k.callers) == 0
	if !busy || k.over || k.of.opt.TimeLimit > 0 {
		s.waiting = 0
		return false, 0
	}
	from, waits := k.q.backlog.WaitsFrom(now)
	if !waits || from > now {
		s.waiting = 0
		return false, from
	}
	if s.waiting == 0 {
		s.waiting = now
	}
	seen := k.q.backlog.Progress
	due := max(seen.Moved+session.Instant(seen.Patience()), s.waiting+takenWithin)
	if now < due {
		return false, due
	}
	// If the handlers have returned, their results wait for the cluster, and another problem says why.
	return k.seen.Running(), now + takenWithin
}
