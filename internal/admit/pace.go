package admit

import "time"

const (
	minSampleTime    = 100 * time.Millisecond // after which a pace is judged
	throughputWindow = 2 * time.Second        // over which it is measured, about
)

// A Pace measures how fast a wait queue moves, in any unit of work. The zero value knows no wait.
type Pace struct {
	since time.Time
	done  int
}

// NewPace begins to measure now.
func NewPace() Pace { return Pace{since: time.Now()} }

// Note counts work that has left the wait queue.
func (t *Pace) Note(work int) {
	if elapsed := time.Since(t.since); elapsed > throughputWindow {
		t.since, t.done = t.since.Add(elapsed/2), t.done/2
	}
	t.done += work
}

// Wait estimates how long a call waits behind so much work. It returns 0 if that is unknown: a wait queue that has not
// moved yet may wait for an election, after which all goes quickly.
func (t *Pace) Wait(ahead int) time.Duration {
	if elapsed := time.Since(t.since); elapsed >= minSampleTime && t.done > 0 {
		return time.Duration(float64(elapsed) * float64(ahead) / float64(t.done))
	}
	return 0
}
