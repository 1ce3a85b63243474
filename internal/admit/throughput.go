package admit

import "time"

const (
	minSampleTime    = 100 * time.Millisecond // before the first estimate
	throughputWindow = 2 * time.Second        // approximate
)

// Throughput measures how fast a wait queue drains, in any unit of work. The zero value estimates no wait.
type Throughput struct {
	since time.Time
	done  int
}

// NewThroughput starts a measurement.
func NewThroughput() Throughput { return Throughput{since: time.Now()} }

// Record counts work that has left the wait queue.
func (t *Throughput) Record(work int) {
	if elapsed := time.Since(t.since); elapsed > throughputWindow {
		t.since, t.done = t.since.Add(elapsed/2), t.done/2
	}
	t.done += work
}

// EstimateWait returns how long a call waits behind the given work, or 0 if that is unknown: a queue that has not moved
// yet may be waiting for an election, after which it drains quickly.
func (t *Throughput) EstimateWait(ahead int) time.Duration {
	if elapsed := time.Since(t.since); elapsed >= minSampleTime && t.done > 0 {
		return time.Duration(float64(elapsed) * float64(ahead) / float64(t.done))
	}
	return 0
}
