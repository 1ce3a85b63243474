package lockexec

import "time"

// A runState is everything that decide needs to know.
type runState struct {
	now       time.Time
	deadline  time.Time     // until when the lock is held if the cluster stops answering
	grace     time.Duration // between TERM and KILL
	lost      bool          // the lock is lost already
	cancelled bool          // the caller wants the command to end
	termSent  time.Time     // when TERM was sent; zero if it was not
}

// A action is what to do to the whole process group.
type action int

const (
	wait action = iota // until the given time, or until something happens
	term
	kill // again and again, until no process is left
)

// wakeInterval is how often the deadline is checked while nothing happens, since timers stand still while the machine
// sleeps.
const wakeInterval = 500 * time.Millisecond

// decide returns what to do now, and when to decide again. TERM comes a grace before the
// deadline. KILL comes a grace after TERM, and by the deadline in any case. After TERM the
// group always ends, even if the lock turns out to be safe.
func decide(s runState) (action, time.Time) {
	end := s.deadline
	if !s.termSent.IsZero() {
		end = earlier(end, s.termSent.Add(s.grace))
	}
	switch {
	case s.termSent.IsZero() && (s.lost || s.cancelled || !s.now.Before(s.deadline.Add(-s.grace))):
		return term, s.now
	case !s.termSent.IsZero() && !s.now.Before(end):
		return kill, s.now.Add(wakeInterval / 10)
	case !s.termSent.IsZero():
		return wait, earlier(end, s.now.Add(wakeInterval))
	}
	return wait, earlier(s.deadline.Add(-s.grace), s.now.Add(wakeInterval))
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
