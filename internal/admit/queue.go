package admit

import (
	"container/list"
	"sync/atomic"
	"time"
)

// A WaitQueue holds the permits of one kind of calls, and the calls that wait for them, oldest first. It has no lock:
// its owner guards it together with the Bound.
type WaitQueue struct {
	inUse         int
	waiting       list.List     // of *Ticket
	queuedPermits int           // the permits that the waiting calls need
	latency       time.Duration // the average time of a call
	latencyAt     time.Time     // when a call last counted for took
	lastProgress  time.Time     // when a call last left the queue, or entered the empty queue
	throughput    Pace
	epoch         int          // how often Reclaim was called
	estimatedWait atomic.Int64 // a time.Duration; see estimate
}

// A burst gets the benefit of the doubt: its first calls are quick, and the permits may double. A long queue is judged
// by how fast it has really moved, since each call in it takes memory and time from the others.
const longQueue = 2 * MaxPermits // permits

// A Grant holds the permits of one call.
type Grant struct {
	permits   int
	start     time.Time
	lightLoad bool
	epoch     int
}

// A Ticket stands for a call that waits.
type Ticket struct {
	Granted chan struct{} // is closed when the call has its permits
	grant   Grant
	elem    *list.Element
}

// TryAcquire takes permits if they are free and no call waits. A call that is larger than the bound passes alone.
func (q *WaitQueue) TryAcquire(limit *AdaptiveLimit, permits int) (g Grant, ok bool) {
	if q.waiting.Len() > 0 || !q.fits(limit, permits) {
		return Grant{}, false
	}
	return q.acquire(limit, permits), true
}

func (q *WaitQueue) fits(limit *AdaptiveLimit, permits int) bool {
	return q.inUse == 0 || q.inUse+permits <= limit.Permits()
}

func (q *WaitQueue) acquire(limit *AdaptiveLimit, permits int) Grant {
	now := time.Now()
	if q.inUse == 0 {
		q.lastProgress = now
		if now.Sub(q.latencyAt) > throughputWindow { // calls that were slow in an outage say nothing about the burst after it
			q.latency = 0
		}
	}
	q.inUse += permits
	limit.inUse += permits
	return Grant{permits, now, limit.inUse <= MinPermits, q.epoch}
}

// Overloaded reports whether a new call would wait for more than half of maxWait.
func (q *WaitQueue) Overloaded(limit *AdaptiveLimit, maxWait time.Duration) bool {
	q.updateEstimate(limit)
	return q.WasOverloaded(maxWait)
}

// WasOverloaded is Hopeless as of the queue's last move, or the last Hopeless. It is the only method that needs no lock.
// Otherwise the calls that free their permits would wait for that lock behind a flood of refusals.
func (q *WaitQueue) WasOverloaded(maxWait time.Duration) bool {
	wait := time.Duration(q.estimatedWait.Load())
	return wait > 0 && wait > maxWait/2
}

// updateEstimate notes how long a new call would wait.
func (q *WaitQueue) updateEstimate(limit *AdaptiveLimit) {
	var wait time.Duration
	if q.queuedPermits > 0 {
		wait = limit.estimateWait(q.queuedPermits, max(q.latency, q.StalledFor()))
	}
	if q.queuedPermits > longQueue {
		wait = max(wait, q.throughput.Wait(q.queuedPermits))
	}
	q.estimatedWait.Store(int64(wait))
}

// Enqueue puts a call at the end of the queue. The caller must call Redeem when it has stopped waiting.
func (q *WaitQueue) Enqueue(permits int) *Ticket {
	t := &Ticket{Granted: make(chan struct{}), grant: Grant{permits: permits}}
	if q.queuedPermits == 0 {
		q.throughput = NewPace()
	}
	t.elem = q.waiting.PushBack(t)
	q.queuedPermits += permits
	return t
}

// Redeem returns the ticket's permits if it has got them, and otherwise takes it out of the queue.
func (q *WaitQueue) Redeem(limit *AdaptiveLimit, t *Ticket) (g Grant, ok bool) {
	if t.elem == nil {
		return t.grant, true
	}
	q.dequeue(t)
	q.admitWaiters(limit)
	return Grant{}, false
}

func (q *WaitQueue) dequeue(t *Ticket) {
	q.waiting.Remove(t.elem)
	q.queuedPermits -= t.grant.permits
	t.elem = nil
}

func (q *WaitQueue) admitWaiters(limit *AdaptiveLimit) {
	defer q.updateEstimate(limit)
	for elem := q.waiting.Front(); elem != nil; elem = q.waiting.Front() {
		t := elem.Value.(*Ticket)
		if !q.fits(limit, t.grant.permits) {
			return
		}
		q.dequeue(t)
		t.grant = q.acquire(limit, t.grant.permits)
		q.throughput.Note(t.grant.permits)
		close(t.Granted)
	}
}

// Release frees the permits of a call. timed says that its time shows how much work there is.
func (q *WaitQueue) Release(limit *AdaptiveLimit, g Grant, sampleLatency bool) {
	if g.epoch != q.epoch {
		return
	}
	q.lastProgress = time.Now()
	if sampleLatency {
		q.latency += (q.lastProgress.Sub(g.start) - q.latency) / 8
		q.latencyAt = q.lastProgress
		limit.observe(g, q.lastProgress, q.waiting.Len() > 0)
	}
	q.inUse -= g.permits
	limit.inUse -= g.permits
	q.admitWaiters(limit)
}

// Reclaim frees all permits, because their calls are lost. Leave then ignores the passes of those calls.
func (q *WaitQueue) Reclaim(limit *AdaptiveLimit) {
	q.epoch++
	q.Release(limit, Grant{permits: q.inUse, epoch: q.epoch}, false)
}

// InUse returns how many permits are taken.
func (q *WaitQueue) InUse() int { return q.inUse }

// Waiting returns how many calls wait.
func (q *WaitQueue) Waiting() int { return q.waiting.Len() }

// StalledFor returns for how long calls have been under way, and none has ended.
func (q *WaitQueue) StalledFor() time.Duration {
	if q.inUse == 0 {
		return 0
	}
	return time.Since(q.lastProgress)
}
