package admit

import "time"

const (
	paceKnown = 100 * time.Millisecond // after which a pace is judged
	paceSpan  = 2 * time.Second        // over which it is measured, about
)

// A Pace measures how fast a wait queue moves, in any unit of work. The zero value knows no wait.
type Pace struct {
	since time.Time
	done  int
}

// NewPace begins to measure now.
func NewPace() Pace { return Pace{since: time.Now()} }

// Note counts work that has left the wait queue.
func (p *Pace) Note(work int) {
	if took := time.Since(p.since); took > paceSpan {
		p.since, p.done = p.since.Add(took/2), p.done/2
	}
	p.done += work
}

// Wait estimates how long a call waits behind so much work. It returns 0 if that is unknown: a wait queue that has not
// moved yet may wait for an election, after which all goes quickly.
func (p *Pace) Wait(ahead int) time.Duration {
	if took := time.Since(p.since); took >= paceKnown && p.done > 0 {
		return time.Duration(float64(took) * float64(ahead) / float64(p.done))
	}
	return 0
}
