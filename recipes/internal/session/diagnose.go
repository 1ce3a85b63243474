package session

import (
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/sharedetcd"
)

// ExplainNoQuorum returns the cause and the advice for a call that reached no quorum.
func (e *Engine) ExplainNoQuorum() (why, do string) {
	why = "a majority of the members is unreachable"
	if e.Missing != nil {
		m := e.Missing()
		if strings.Contains(m, "missing: ") {
			why += "; " + m
		} else if m != "" {
			why += "; missing: " + m
		}
	}
	return e.knownCauseOr(why, "see who is missing: peer status")
}

// ExplainSlowness returns the cause and the advice for a timeout while IsSlow is true.
func (e *Engine) ExplainSlowness() (why, do string) { return e.knownCauseOr(SlowCause, OverloadAdvice) }

// RecordCorruptAlarm records whether etcd's CORRUPT alarm rejected a write. Calls retry such a write until their
// context is done, and their errors then name that cause.
func (e *Engine) RecordCorruptAlarm(err error) {
	switch {
	case err != nil && etcderr.Corrupt(err):
		e.corruptAlarmAt.Store(new(e.Clock.Now()))
	case err == nil && e.corruptAlarmAt.Load() != nil:
		e.corruptAlarmAt.Store(nil)
	}
}

// HasCorruptAlarm reports whether the CORRUPT alarm recently rejected a write, and no write has succeeded since.
func (e *Engine) HasCorruptAlarm() bool {
	at := e.corruptAlarmAt.Load()
	return at != nil && e.Clock.Now()-*at < Instant(RequestTimeout) && !e.LostQuorum()
}

// ExplainCorruption names corrupt data as the cause in p, and returns err joined with etcd's ErrCorrupt. After an
// unknown outcome, p keeps its advice, which says how to find out the outcome.
func ExplainCorruption(p *problem.Problem, err error) error {
	why, do := corruptionCause()
	p.Why = why
	if !errors.Is(err, ErrUnknownOutcome) {
		p.Do = do
	}
	return errors.Join(rpctypes.ErrCorrupt, err)
}

func corruptionCause() (why, do string) {
	p := etcderr.CorruptProblem()
	return p.What + ", because " + p.Why, p.Do
}

// knownCauseOr returns the cause and advice that this process knows, or else its arguments, which are a guess.
func (e *Engine) knownCauseOr(why, do string) (string, string) {
	if e.suspension() != nil && !e.LostQuorum() {
		return "this process is suspended, and acquires no lease", "call Resume, or use another machine"
	}
	if e.HasCorruptAlarm() {
		return corruptionCause()
	}
	if ctx := sharedetcd.Lifetime(e.Etcd); ctx != nil && ctx.Err() != nil {
		return "the etcd client is closed", "close it only after the recipes' client"
	}
	if e.OwnFault != nil {
		if own := e.OwnFault(); own != "" {
			return own, "see the cause on this machine: peer status"
		}
	}
	return why, do
}
