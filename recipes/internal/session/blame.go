package session

import "github.com/quorate/quorate/internal/etcderr"

// NoMajority returns the cause and the advice for a call that has heard of no majority.
func (e *Engine) NoMajority() (why, do string) {
	why = "no majority of the members answers"
	if e.Missing != nil {
		if m := e.Missing(); m != "" {
			why += "; missing: " + m
		}
	}
	return e.unlessKnownCause(why, "see who is missing: peer status")
}

// Slowness returns the cause and the advice for a call that has no answer while Slow holds.
func (e *Engine) Slowness() (why, do string) { return e.unlessKnownCause(SlowToAnswer, TryLater) }

// NoteCorrupt records the time if err is a refusal by the alarm for damaged data. Calls retry such a write until their
// context ends, and their errors then name that cause.
func (e *Engine) NoteCorrupt(err error) {
	if err != nil && etcderr.Corrupt(err) {
		e.corrupt.Store(new(e.Clock.Now()))
	}
}

// unlessKnownCause returns its arguments, which are a guess, unless this process knows the cause.
func (e *Engine) unlessKnownCause(why, do string) (string, string) {
	if e.rests() != nil && !e.LostMajority() {
		return "this process rests, and takes no lease", "call Resume, or use another machine"
	}
	at := e.corrupt.Load()
	refusedLately := at != nil && e.Clock.Now()-*at < Instant(TryTimeout)
	if refusedLately {
		p := etcderr.Damaged()
		return p.What + ", because " + p.Why, p.Do
	}
	if e.OwnFault != nil {
		if own := e.OwnFault(); own != "" {
			return own, "see the cause on this machine: peer status"
		}
	}
	return why, do
}
