package session

import (
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/sharedetcd"
)

// NoMajority returns the cause and the advice for a call that has heard of no majority.
func (e *Engine) NoMajority() (why, do string) {
	why = "a majority of the members is unreachable"
	if e.Missing != nil {
		m := e.Missing()
		if strings.Contains(m, "missing: ") {
			why += "; " + m
		} else if m != "" {
			why += "; missing: " + m
		}
	}
	return e.unlessKnownCause(why, "see who is missing: peer status")
}

// Slowness returns the cause and the advice for a call that has no answer while Slow holds.
func (e *Engine) Slowness() (why, do string) { return e.unlessKnownCause(SlowToAnswer, TryLater) }

// NoteCorrupt takes the result of a write, and records whether the alarm for damaged data has refused it. Calls retry
// such a write until their context ends, and their errors then name that cause.
func (e *Engine) NoteCorrupt(err error) {
	switch {
	case err != nil && etcderr.Corrupt(err):
		e.corrupt.Store(new(e.Clock.Now()))
	case err == nil && e.corrupt.Load() != nil:
		e.corrupt.Store(nil)
	}
}

// Damaged reports whether the alarm for damaged data has just refused a write, and no write has succeeded since.
func (e *Engine) Damaged() bool {
	at := e.corrupt.Load()
	return at != nil && e.Clock.Now()-*at < Instant(TryTimeout) && !e.LostMajority()
}

// BlameDamage names damaged data as the cause in p, and returns err joined with etcd's ErrCorrupt. After an unknown
// outcome, p keeps its advice, which says how to find out the outcome.
func BlameDamage(p *problem.Problem, err error) error {
	why, do := damage()
	p.Why = why
	if !errors.Is(err, ErrUnknownOutcome) {
		p.Do = do
	}
	return errors.Join(rpctypes.ErrCorrupt, err)
}

func damage() (why, do string) {
	p := etcderr.Damaged()
	return p.What + ", because " + p.Why, p.Do
}

// unlessKnownCause returns its arguments, which are a guess, unless this process knows the cause.
func (e *Engine) unlessKnownCause(why, do string) (string, string) {
	if e.rests() != nil && !e.LostMajority() {
		return "this process is suspended, and acquires no lease", "call Resume, or use another machine"
	}
	if e.Damaged() {
		return damage()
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
