package admit

import (
	"container/list"
	"sync/atomic"
	"time"
)

// A WaitQueue holds the permits of one kind of calls, and the calls that wait for them, oldest first. It has no lock:
// its owner guards it together with the Bound.
type WaitQueue struct {
	taken   int
	waiting list.List     // of *Ticket
	ahead   int           // the permits that the waiting calls need
	took    time.Duration // the average time of a call
	tookAt  time.Time     // when a call last counted for took
	moved   time.Time     // when a call last left the queue, or entered the empty queue
	pace    Pace
	epoch   int          // how often Reclaim was called
	wait    atomic.Int64 // a time.Duration; see estimate
}

// A burst gets the benefit of the doubt: its first calls are quick, and the permits may double. A long queue is judged
// by how fast it has really moved, since each call in it takes memory and time from the others.
const longQueue = 2 * Most // permits

// A Pass holds the permits of one call.
type Pass struct {
	permits int
	began   time.Time
	alone   bool
	epoch   int
}

// A Ticket stands for a call that waits.
type Ticket struct {
	In   chan struct{} // is closed when the call has its permits
	pass Pass
	at   *list.Element
}

// Take takes permits if they are free and no call waits. A call that is larger than the bound passes alone.
func (l *WaitQueue) Take(b *Bound, permits int) (p Pass, ok bool) {
	if l.waiting.Len() > 0 || !l.fits(b, permits) {
		return Pass{}, false
	}
	return l.take(b, permits), true
}

func (l *WaitQueue) fits(b *Bound, permits int) bool {
	return l.taken == 0 || l.taken+permits <= b.Permits()
}

func (l *WaitQueue) take(b *Bound, permits int) Pass {
	now := time.Now()
	if l.taken == 0 {
		l.moved = now
		if now.Sub(l.tookAt) > paceSpan { // calls that were slow in an outage say nothing about the burst after it
			l.took = 0
		}
	}
	l.taken += permits
	b.taken += permits
	return Pass{permits, now, b.taken <= Least, l.epoch}
}

// Hopeless reports whether a new call would wait for more than half of maxWait.
func (l *WaitQueue) Hopeless(b *Bound, maxWait time.Duration) bool {
	l.estimate(b)
	return l.WasHopeless(maxWait)
}

// WasHopeless is Hopeless as of the queue's last move, or the last Hopeless. It is the only method that needs no lock.
// Otherwise the calls that free their permits would wait for that lock behind a flood of refusals.
func (l *WaitQueue) WasHopeless(maxWait time.Duration) bool {
	wait := time.Duration(l.wait.Load())
	return wait > 0 && wait > maxWait/2
}

// estimate notes how long a new call would wait.
func (l *WaitQueue) estimate(b *Bound) {
	var wait time.Duration
	if l.ahead > 0 {
		wait = b.wait(l.ahead, max(l.took, l.Still()))
	}
	if l.ahead > longQueue {
		wait = max(wait, l.pace.Wait(l.ahead))
	}
	l.wait.Store(int64(wait))
}

// Join puts a call at the end of the queue. The caller must call Redeem when it has stopped waiting.
func (l *WaitQueue) Join(permits int) *Ticket {
	t := &Ticket{In: make(chan struct{}), pass: Pass{permits: permits}}
	if l.ahead == 0 {
		l.pace = NewPace()
	}
	t.at = l.waiting.PushBack(t)
	l.ahead += permits
	return t
}

// Redeem returns the ticket's permits if it has got them, and otherwise takes it out of the queue.
func (l *WaitQueue) Redeem(b *Bound, t *Ticket) (p Pass, ok bool) {
	if t.at == nil {
		return t.pass, true
	}
	l.dequeue(t)
	l.letIn(b)
	return Pass{}, false
}

func (l *WaitQueue) dequeue(t *Ticket) {
	l.waiting.Remove(t.at)
	l.ahead -= t.pass.permits
	t.at = nil
}

func (l *WaitQueue) letIn(b *Bound) {
	defer l.estimate(b)
	for at := l.waiting.Front(); at != nil; at = l.waiting.Front() {
		t := at.Value.(*Ticket)
		if !l.fits(b, t.pass.permits) {
			return
		}
		l.dequeue(t)
		t.pass = l.take(b, t.pass.permits)
		l.pace.Note(t.pass.permits)
		close(t.In)
	}
}

// Leave frees the permits of a call. timed says that its time shows how much work there is.
func (l *WaitQueue) Leave(b *Bound, p Pass, timed bool) {
	if p.epoch != l.epoch {
		return
	}
	l.moved = time.Now()
	if timed {
		l.took += (l.moved.Sub(p.began) - l.took) / 8
		l.tookAt = l.moved
		b.note(p, l.moved, l.waiting.Len() > 0)
	}
	l.taken -= p.permits
	b.taken -= p.permits
	l.letIn(b)
}

// Reclaim frees all permits, because their calls are lost. Leave then ignores the passes of those calls.
func (l *WaitQueue) Reclaim(b *Bound) {
	l.epoch++
	l.Leave(b, Pass{permits: l.taken, epoch: l.epoch}, false)
}

// Taken returns how many permits are taken.
func (l *WaitQueue) Taken() int { return l.taken }

// Waiting returns how many calls wait.
func (l *WaitQueue) Waiting() int { return l.waiting.Len() }

// Still returns for how long calls have been under way, and none has ended.
func (l *WaitQueue) Still() time.Duration {
	if l.taken == 0 {
		return 0
	}
	return time.Since(l.moved)
}
