package admit

import (
	"container/list"
	"sync/atomic"
	"time"
)

// A WaitQueue grants permits to one class of calls, in FIFO order. It has no lock: its owner guards it together with
// the AdaptiveLimit.
type WaitQueue struct {
	inUse         int
	waiting       list.List     // of *Ticket
	queuedPermits int           // needed by the waiting calls
	latency       time.Duration // a moving average
	latencyAt     time.Time     // of the last sample
	lastProgress  time.Time     // when a call last left the queue, or entered the empty queue
	throughput    Throughput
	epoch         int          // how often Reclaim was called
	estimatedWait atomic.Int64 // a time.Duration
}

// longQueue is the length above which measured throughput counts too, since each waiter costs memory and CPU. A shorter
// burst is estimated optimistically: its first calls are fast, and the limit may double.
const longQueue = 2 * MaxPermits // permits

// A Grant holds the permits of one call.
type Grant struct {
	permits   int
	start     time.Time
	lightLoad bool
	epoch     int
}

// A Ticket is a waiting call's place in the queue.
type Ticket struct {
	Granted chan struct{} // is closed when the call has its permits
	grant   Grant
	elem    *list.Element
}

// TryAcquire takes permits if they are free and no call waits. A call that needs more than the limit runs alone.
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
		if now.Sub(q.latencyAt) > throughputWindow { // latency during an outage does not predict the burst after it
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

// WasOverloaded is like Overloaded, but uses the last estimate. It is the only method that needs no lock. Otherwise
// calls that release permits would wait for that lock behind a flood of rejections.
func (q *WaitQueue) WasOverloaded(maxWait time.Duration) bool {
	wait := time.Duration(q.estimatedWait.Load())
	return wait > 0 && wait > maxWait/2
}

func (q *WaitQueue) updateEstimate(limit *AdaptiveLimit) {
	var wait time.Duration
	if q.queuedPermits > 0 {
		wait = limit.estimateWait(q.queuedPermits, max(q.latency, q.StalledFor()))
	}
	if q.queuedPermits > longQueue {
		wait = max(wait, q.throughput.EstimateWait(q.queuedPermits))
	}
	q.estimatedWait.Store(int64(wait))
}

// Enqueue appends a call to the queue. The caller must call Redeem when it has stopped waiting.
func (q *WaitQueue) Enqueue(permits int) *Ticket {
	t := &Ticket{Granted: make(chan struct{}), grant: Grant{permits: permits}}
	if q.queuedPermits == 0 {
		q.throughput = NewThroughput()
	}
	t.elem = q.waiting.PushBack(t)
	q.queuedPermits += permits
	return t
}

// Redeem returns the ticket's permits if they were granted, and otherwise removes the ticket from the queue.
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
		q.throughput.Record(t.grant.permits)
		close(t.Granted)
	}
}

// Release frees the permits of a call. sampleLatency is true if the call's duration reflects the load.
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

// Reclaim frees all permits, because their calls are lost. Release ignores the grants of those calls.
func (q *WaitQueue) Reclaim(limit *AdaptiveLimit) {
	q.epoch++
	q.Release(limit, Grant{permits: q.inUse, epoch: q.epoch}, false)
}

// InUse returns how many permits are held.
func (q *WaitQueue) InUse() int { return q.inUse }

// Waiting returns how many calls wait.
func (q *WaitQueue) Waiting() int { return q.waiting.Len() }

// StalledFor returns how long calls have been in flight without any of them finishing.
func (q *WaitQueue) StalledFor() time.Duration {
	if q.inUse == 0 {
		return 0
	}
	return time.Since(q.lastProgress)
}
