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
	clk      *Clock
	ID       clientv3.LeaseID
	notify   func() // the state may have changed
	renewNow func() // asks for a quorum check now
	claims   atomic.Uint64

	deadline        atomic.Int64 // life.deadline, readable without the lock
	survivesRestart atomic.Bool  // no restart ends the lease early: see Engine.PreventEarlyRevoke

	mu        sync.Mutex
	lease     leaseState
	cause     error // why it was lost; nil before
	holders   map[Holder]struct{}
	timer     *time.Timer
	Context   context.Context // ends when the session is lost
	cancel    context.CancelFunc
	users     int           // claims under the session
	idleSince Instant       // since when users is 0
	pins      int           // registrations that must move before the lease is revoked
	unpinned  chan struct{} // signals that stays may have become 0
}

func newSession(clk *Clock, id clientv3.LeaseID, l leaseState, notify, renewNow func()) *Session {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Session{clk: clk, ID: id, lease: l, notify: notify, renewNow: renewNow, holders: map[Holder]struct{}{}, Context: ctx, cancel: cancel, unpinned: make(chan struct{}, 1), idleSince: clk.Now()}
	s.deadline.Store(int64(l.deadline()))
	s.mu.Lock() // the timer may fire at once
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(time.Duration(l.deadline()-clk.Now()), func() { s.checkDeadline() })
	return s
}

var (
	errDeadline  = errors.New("the lease could not be renewed in time")
	ErrLeaseGone = errors.New("the lease expired or was revoked")
	errUnused    = errors.New("nothing uses the lease")
)

// status returns the present state. If the deadline has passed it ends the session, even if the
// timer has not fired yet.
func (s *Session) status() leaseStatus {
	s.mu.Lock()
	st := s.lease.status(s.clk.Now())
	s.mu.Unlock()
	if st == lost {
		s.End(errDeadline)
	}
	return st
}

func (s *Session) IsLive() bool { return s.status() == live }

// IsLost reports whether the lease does not protect anything any more.
func (s *Session) IsLost() bool { return s.status() == lost }

// Expired reports whether the session was lost, rather than ended by Close.
func (s *Session) Expired() bool {
	s.status()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cause != nil && !errors.Is(s.cause, ErrClosed)
}

// checkDeadline ends the session if its deadline has passed. Otherwise it sets the timer again: the
// deadline may have moved, and timers stand still while the machine sleeps.
func (s *Session) checkDeadline() bool {
	if s.IsLost() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cause == nil {
		s.timer.Reset(time.Duration(s.lease.deadline() - s.clk.Now()))
	}
	return true
}

// Deadline is when the session ends if no further quorum check succeeds.
func (s *Session) Deadline() Instant { return Instant(s.deadline.Load()) }

// TTL is the time to live that the server granted.
func (s *Session) TTL() time.Duration { return s.snapshot().ttl }

// Alive reports whether the deadline is still ahead. It only reads the clock.
func (s *Session) Alive() bool { return s.clk.Now() < s.Deadline() }

func (s *Session) recordRenewal(p quorumCheck) error {
	s.mu.Lock()
	err := s.lease.recordRenewal(s.clk.Now(), p)
	if err == nil && s.cause == nil {
		s.deadline.Store(int64(s.lease.deadline()))
	}
	s.mu.Unlock()
	s.checkDeadline()
	s.notify()
	return err
}

func (s *Session) recordFailure() {
	s.mu.Lock()
	s.lease.recordFailure(s.clk.Now())
	s.mu.Unlock()
	s.checkDeadline()
	s.notify()
}

// End makes the session lost. When it returns every holder knows, and no claim under the
// session is valid any more.
func (s *Session) End(cause error) {
	s.mu.Lock()
	if s.cause != nil {
		s.mu.Unlock()
		// After a pause, many goroutines find the deadline passed at once. The first may still be
		// telling the holders, and a holder that does not know yet would report a release in time.
		<-s.Context.Done()
		return
	}
	s.endLocked(cause)
}

// endIfIdle ends the session if it has had no claim since before. A caller that is just about
// to claim under it finds it lost and takes the next one.
func (s *Session) endIfIdle(before Instant) bool {
	s.mu.Lock()
	if s.cause != nil || s.users > 0 || s.idleSince > before {
		s.mu.Unlock()
		return false
	}
	s.endLocked(errUnused)
	return true
}

// endLocked ends the session and unlocks s.mu.
func (s *Session) endLocked(cause error) {
	s.cause = cause
	s.lease.markExpired()
	s.deadline.Store(min(s.deadline.Load(), int64(s.clk.Now())))
	s.timer.Stop()
	hs := s.holders
	s.holders = nil
	s.mu.Unlock()
	for h := range hs {
		if h.Lose(cause) {
			defer h.Report(cause)
		}
	}
	s.cancel()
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

// addHolder makes h lose what it holds when the session ends. It returns false if the session is not
// live.
func (s *Session) addHolder(h Holder) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cause != nil || s.lease.status(s.clk.Now()) != live {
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

func (s *Session) RemoveHolder(h Holder) {
	s.mu.Lock()
	delete(s.holders, h)
	s.mu.Unlock()
}

// addUsers adds n claims to those under the session; -1 removes one.
func (s *Session) addUsers(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users += n
	s.idleSince = s.clk.Now()
}

// Bind returns a context that also ends when the session is lost.
func (s *Session) Bind(ctx context.Context) (context.Context, context.CancelFunc) {
	return wait.MergeCancel(ctx, s.Context)
}

// PinLease keeps a lost session's lease from being revoked until leave is called. A registration uses it to remain visible
// until it has moved to another lease.
func (s *Session) PinLease() (unpin func()) {
	s.mu.Lock()
	s.pins++
	s.mu.Unlock()
	return sync.OnceFunc(func() {
		s.mu.Lock()
		s.pins--
		s.mu.Unlock()
		wait.Signal(s.unpinned)
	})
}

// waitUnpinned waits until every Stay has ended. It returns false if ctx ends first.
func (s *Session) waitUnpinned(ctx context.Context) bool {
	for {
		s.mu.Lock()
		n := s.pins
		s.mu.Unlock()
		if n == 0 {
			return true
		}
		select {
		case <-s.unpinned:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *Session) snapshot() leaseState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lease
}
