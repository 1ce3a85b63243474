package admit

import (
	"container/list"
	"sync/atomic"
	"time"
)

// A WaitQueue holds the places of one kind of calls, and the calls that wait for them, oldest first. It
// has no lock: its owner guards it together with the Bound.
type WaitQueue struct {
	taken   int
	waiting list.List     // of *Ticket
	ahead   int           // the places that the waiting calls need
	took    time.Duration // the average time of a call
	moved   time.Time     // when a call last left the line, or entered the empty line
	pace    Pace
	wait    atomic.Int64 // a time.Duration; see estimate
}

// A burst gets the benefit of the doubt: its first calls are quick, and the places may double. A long line
// is judged by how fast it has really moved, since each call in it takes memory and time from the others.
const longLine = 2 * Most // places

// A Pass holds the places of one call.
type Pass struct {
	places int
	began  time.Time
	alone  bool
}

// A Ticket stands for a call that waits.
type Ticket struct {
	In   chan struct{} // is closed when the call has its places
	pass Pass
	at   *list.Element
}

// Take takes places if they are free and no call waits. A call that is larger than the bound passes
// alone.
func (l *WaitQueue) Take(b *Bound, places int) (p Pass, ok bool) {
	if l.waiting.Len() > 0 || !l.fits(b, places) {
		return Pass{}, false
	}
	return l.take(b, places), true
}

func (l *WaitQueue) fits(b *Bound, places int) bool {
	return l.taken == 0 || l.taken+places <= b.Permits()
}

func (l *WaitQueue) take(b *Bound, places int) Pass {
	now := time.Now()
	if l.taken == 0 {
		l.moved = now
	}
	l.taken += places
	b.taken += places
	return Pass{places, now, b.taken <= Least}
}

// Hopeless reports whether a new call would wait for more than half of its patience.
func (l *WaitQueue) Hopeless(b *Bound, patience time.Duration) bool {
	l.estimate(b)
	return l.WasHopeless(patience)
}

// WasHopeless is Hopeless as of the line's last move, or the last Hopeless. It is the only method that needs
// no lock. Otherwise the calls that free their places would wait for that lock behind a flood of refusals.
func (l *WaitQueue) WasHopeless(patience time.Duration) bool {
	wait := time.Duration(l.wait.Load())
	return wait > 0 && wait > patience/2
}

// estimate notes how long a new call would wait.
func (l *WaitQueue) estimate(b *Bound) {
	var wait time.Duration
	if l.ahead > 0 {
		wait = b.wait(l.ahead, max(l.took, l.Still()))
	}
	if l.ahead > longLine {
		wait = max(wait, l.pace.Wait(l.ahead))
	}
	l.wait.Store(int64(wait))
}

// Join puts a call at the end of the line. The caller must call Redeem when it has stopped waiting.
func (l *WaitQueue) Join(places int) *Ticket {
	t := &Ticket{In: make(chan struct{}), pass: Pass{places: places}}
	if l.ahead == 0 {
		l.pace = NewPace()
	}
	t.at = l.waiting.PushBack(t)
	l.ahead += places
	return t
}

// Redeem returns the ticket's places if it has got them, and otherwise takes it out of the line.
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
	l.ahead -= t.pass.places
	t.at = nil
}

func (l *WaitQueue) letIn(b *Bound) {
	defer l.estimate(b)
	for at := l.waiting.Front(); at != nil; at = l.waiting.Front() {
		t := at.Value.(*Ticket)
		if !l.fits(b, t.pass.places) {
			return
		}
		l.dequeue(t)
		t.pass = l.take(b, t.pass.places)
		l.pace.Note(t.pass.places)
		close(t.In)
	}
}

// Leave frees the places of a call. timed says that its time shows how much work there is.
func (l *WaitQueue) Leave(b *Bound, p Pass, timed bool) {
	l.moved = time.Now()
	if timed {
		l.took += (l.moved.Sub(p.began) - l.took) / 8
		b.note(p, l.moved, l.waiting.Len() > 0)
	}
	l.taken -= p.places
	b.taken -= p.places
	l.letIn(b)
}

// Taken returns how many places are taken.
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
