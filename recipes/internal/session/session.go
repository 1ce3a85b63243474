package session

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// A Session is the life of one lease, as its owner sees it. It ends at its deadline by a timer
// of its own, even while requests that would prolong it are under way.
type Session struct {
	clk    *Clock
	ID     clientv3.LeaseID
	notify func() // the state may have changed
	hurry  func() // asks for a quorum check now
	claims atomic.Uint64

	until    atomic.Int64 // life.until, readable without the lock
	outlasts atomic.Bool  // no restart ends the lease early: see Engine.LeaveToTTL

	mu      sync.Mutex
	life    life
	why     error // why it was lost; nil before
	holders map[Holder]struct{}
	timer   *time.Timer
	Gone    context.Context // ends when the session is lost
	lose    context.CancelFunc
	users   int           // claims under the session
	unused  Instant       // since when users is 0
	stays   int           // registrations that must move before the lease is revoked
	moved   chan struct{} // signals that stays may have become 0
}

func newSession(clk *Clock, id clientv3.LeaseID, l life, notify, hurry func()) *Session {
	lost, lose := context.WithCancel(context.Background())
	s := &Session{clk: clk, ID: id, life: l, notify: notify, hurry: hurry, holders: map[Holder]struct{}{}, Gone: lost, lose: lose, moved: make(chan struct{}, 1), unused: clk.Now()}
	s.until.Store(int64(l.until()))
	s.mu.Lock() // the timer may fire at once
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(time.Duration(l.until()-clk.Now()), func() { s.check() })
	return s
}

var (
	errDeadline  = errors.New("the lease could not be renewed in time")
	ErrLeaseGone = errors.New("the lease expired or was revoked")
	errUnused    = errors.New("nothing uses the lease")
)

// state returns the present state. If the deadline has passed it ends the session, even if the
// timer has not fired yet.
func (s *Session) state() state {
	s.mu.Lock()
	st := s.life.state(s.clk.Now())
	s.mu.Unlock()
	if st == lost {
		s.End(errDeadline)
	}
	return st
}

func (s *Session) IsLive() bool { return s.state() == live }

// IsLost reports whether the lease does not protect anything any more.
func (s *Session) IsLost() bool { return s.state() == lost }

// RanOut reports whether the session was lost, rather than ended by Close.
func (s *Session) RanOut() bool {
	s.state()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.why != nil && !errors.Is(s.why, ErrClosed)
}

// check ends the session if its deadline has passed. Otherwise it sets the timer again: the
// deadline may have moved, and timers stand still while the machine sleeps.
func (s *Session) check() bool {
	if s.IsLost() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.why == nil {
		s.timer.Reset(time.Duration(s.life.until() - s.clk.Now()))
	}
	return true
}

// Deadline is when the session ends if no further quorum check succeeds.
func (s *Session) Deadline() Instant { return Instant(s.until.Load()) }

// TTL is the time to live that the server granted.
func (s *Session) TTL() time.Duration { return s.snapshot().ttl }

// Alive reports whether the deadline is still ahead. It only reads the clock.
func (s *Session) Alive() bool { return s.clk.Now() < s.Deadline() }

func (s *Session) confirmed(p quorumCheck) error {
	s.mu.Lock()
	err := s.life.confirmed(s.clk.Now(), p)
	if err == nil && s.why == nil {
		s.until.Store(int64(s.life.until()))
	}
	s.mu.Unlock()
	s.check()
	s.notify()
	return err
}

func (s *Session) failed() {
	s.mu.Lock()
	s.life.failed(s.clk.Now())
	s.mu.Unlock()
	s.check()
	s.notify()
}

// End makes the session lost. When it returns every holder knows, and no claim under the
// session is valid any more.
func (s *Session) End(why error) {
	s.mu.Lock()
	if s.why != nil {
		s.mu.Unlock()
		// After a pause, many goroutines find the deadline passed at once. The first may still be
		// telling the holders, and a holder that does not know yet would report a release in time.
		<-s.Gone.Done()
		return
	}
	s.endLocked(why)
}

// endUnused ends the session if it has had no claim since before. A caller that is just about
// to claim under it finds it lost and takes the next one.
func (s *Session) endUnused(before Instant) bool {
	s.mu.Lock()
	if s.why != nil || s.users > 0 || s.unused > before {
		s.mu.Unlock()
		return false
	}
	s.endLocked(errUnused)
	return true
}

// endLocked ends the session and unlocks s.mu.
func (s *Session) endLocked(why error) {
	s.why = why
	s.life.ended()
	s.until.Store(min(s.until.Load(), int64(s.clk.Now())))
	s.timer.Stop()
	hs := s.holders
	s.holders = nil
	s.mu.Unlock()
	for h := range hs {
		if h.Lose(why) {
			defer h.Report(why)
		}
	}
	s.lose()
	s.notify()
}

// A Holder holds something while its claim exists and its session lives.
type Holder interface {
	// Lose ends that. It returns true to the first caller only. That caller must call Report,
	// after it has called Lose on every holder that loses something with this one. Lose must not
	// ask for the session's state: that waits until every holder knows.
	Lose(why error) bool
	// Report writes the log and the event, which may block.
	Report(why error)
}

// hold makes h lose what it holds when the session ends. It returns false if the session is not
// live.
func (s *Session) hold(h Holder) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.why != nil || s.life.state(s.clk.Now()) != live {
		return false
	}
	s.holders[h] = struct{}{}
	return true
}

func (s *Session) isHeld() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holders) > 0
}

func (s *Session) Drop(h Holder) {
	s.mu.Lock()
	delete(s.holders, h)
	s.mu.Unlock()
}

// use adds n claims to those under the session; -1 removes one.
func (s *Session) use(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users += n
	s.unused = s.clk.Now()
}

// During returns a context that also ends when the session is lost.
func (s *Session) During(ctx context.Context) (context.Context, context.CancelFunc) {
	return wait.MergeCancel(ctx, s.Gone)
}

// Stay keeps a lost session's lease from being revoked until leave is called. A registration uses it to remain visible
// until it has moved to another lease.
func (s *Session) Stay() (leave func()) {
	s.mu.Lock()
	s.stays++
	s.mu.Unlock()
	return sync.OnceFunc(func() {
		s.mu.Lock()
		s.stays--
		s.mu.Unlock()
		wait.Signal(s.moved)
	})
}

// awaitStays waits until every Stay has ended. It returns false if ctx ends first.
func (s *Session) awaitStays(ctx context.Context) bool {
	for {
		s.mu.Lock()
		n := s.stays
		s.mu.Unlock()
		if n == 0 {
			return true
		}
		select {
		case <-s.moved:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *Session) snapshot() life {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.life
}
