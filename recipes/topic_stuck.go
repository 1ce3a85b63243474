package recipes

import (
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	stuckFailures  = 6               // at one message; the backoff between them adds up to 31 s
	standbyTimeout = 5 * time.Second // a process that waits this long for the subscriber's lock has been replaced
)

// A stuckAlert reports a subscriber that cannot get past one message.
type stuckAlert struct {
	alert    *observe.Alert
	at       topiclog.Position // of the subscriber when it failed
	failures int
}

// advance clears the problem if the subscriber has moved.
func (a *stuckAlert) advance(at topiclog.Position) {
	if a.failures > 0 && at.Compare(a.at) != 0 {
		a.failures = 0
		a.alert.Set()
	}
}

// recordFailure counts a failure at the message that follows the position at.
func (s *subscription) recordFailure(at topiclog.Position) {
	s.stuck.at = at
	s.stuck.failures++
	if s.stuck.failures < stuckFailures {
		return
	}
	s.stuck.alert.Set(problem.Problem{Code: "subscriber-stuck",
		What: fmt.Sprintf("subscriber %q of topic %q keeps failing on one message, and later messages wait", s.name, s.t.name),
		Why:  "the process " + s.t.c.opt.Owner + " cannot handle or decode it; its log has the error",
		Do:   "fix or upgrade the handler, or make it reject the message"})
}
