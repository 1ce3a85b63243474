package session

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

const (
	QuorumCheckTimeout = time.Second     // least timeout of each request of a quorum check, unless the TTL is short
	TryTimeout         = 5 * time.Second // for one try of any other request
	wakeEvery          = time.Second     // how often the keeper checks whether the machine has slept
	unusedFor          = 5 * time.Minute // how long a lease without claims is kept
)

// Terms are the conditions of a lease. Its times are whole seconds, unless it is marked.
type Terms struct {
	TTL    time.Duration
	Delay  time.Duration // LockOptions.Delay
	Marked bool          // the lease gets a mark of package leasemark
}

// seconds is the TTL to ask etcd for.
func (t Terms) seconds() int64 { return int64((t.TTL + t.Delay + time.Second - 1) / time.Second) }

// usable returns how much of etcd's TTL the owner may rely on. The leader ends a marked lease when the mark
// says so, however long etcd would keep it.
func (t Terms) usable(seconds int64) time.Duration {
	granted := time.Duration(seconds)*time.Second - t.Delay
	if t.Marked {
		return min(granted, t.TTL)
	}
	return granted
}

// A Keeper keeps one live session for its terms: it takes a lease, confirms it by regular quorum checks, and takes
// another one after a loss. All claims on the same terms share the lease. After five minutes without claims the keeper
// gives the lease back, and takes one again when somebody asks: a process may use many different TTLs over time.
type Keeper struct {
	e *Engine
	Terms

	probe  chan struct{} // asks for a quorum check now
	wanted chan struct{} // somebody waits for a session
	slow   time.Duration // timeout of the next quorum check, judged by the last one; owned by run

	answers   answerTimes
	admission admit.Limiter
	refused   atomic.Pointer[Instant] // when the server last refused a lease or a claim as too busy; or nil

	mu        sync.Mutex
	cur       *Session  // nil while there is none
	trouble   error     // why the server refuses a lease or its quorum check
	published int       // how often cur and trouble were published
	moved     wait.News // signals a change of cur, trouble or the session's state
}

func newKeeper(e *Engine, t Terms) *Keeper {
	return &Keeper{e: e, Terms: t, probe: make(chan struct{}, 1), wanted: make(chan struct{}, 1)}
}

func (k *Keeper) notify() {
	k.mu.Lock()
	k.moved.Tell()
	k.mu.Unlock()
}

func (k *Keeper) publish(s *Session, trouble error) {
	k.mu.Lock()
	k.cur, k.trouble = s, trouble
	k.published++
	k.mu.Unlock()
	k.notify()
}

// Look returns the current session, or nil, and a channel that closes when that may have
// changed.
func (k *Keeper) Look() (*Session, <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.cur, k.moved.Next()
}

// Session waits for a live session. It returns early if ctx ends, or if the server says that it
// has no space for a lease, or that the user may not have one. The first refusal after this call
// may answer an older request, so only the second refusal counts. Other changes, such as that of
// the session's state, are not counted.
func (k *Keeper) Session(ctx context.Context) (*Session, error) { return k.session(ctx, false) }

// SessionUnlessBusy is like Session, but also returns if the server is too busy for a lease.
func (k *Keeper) SessionUnlessBusy(ctx context.Context) (*Session, error) {
	return k.session(ctx, true)
}

func (k *Keeper) session(ctx context.Context, unlessBusy bool) (live *Session, err error) {
	fresh := 0
	err = wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		k.mu.Lock()
		s, trouble, told, moved := k.cur, k.trouble, k.published, k.moved.Next()
		k.mu.Unlock()
		if fresh == 0 {
			fresh = told + 2
		}
		if told < fresh || !unlessBusy && Busy(trouble) {
			trouble = nil
		}
		if s != nil && s.IsLive() {
			live = s
			return true, nil, nil
		}
		wait.Poke(k.wanted)
		return false, moved, trouble
	})
	return live, err
}

// Hurry asks for a quorum check now. Callers have a hint that the lease is gone.
func (k *Keeper) Hurry() { wait.Poke(k.probe) }

// NoteBusy reports whether the server refused a request as too busy, and remembers that.
func (k *Keeper) NoteBusy(err error) bool {
	if !Busy(err) {
		return false
	}
	now := k.e.Clock.Now()
	k.refused.Store(&now)
	return true
}

// WasBusy reports whether the server was too busy for a lease or a claim after the instant since. A call that got no
// answer in that time met an overloaded cluster, not one without a majority. The time of one earlier try counts too,
// because a call may wait for a try that the keeper had already begun.
func (k *Keeper) WasBusy(since Instant) bool {
	at := k.refused.Load()
	return at != nil && *at >= since-Instant(TryTimeout)
}

func (k *Keeper) run(ctx context.Context) {
	k.checkElection()
	for try, busy := 0, 0; ctx.Err() == nil; {
		if over := k.e.rests(); over != nil {
			select {
			case <-over:
			case <-ctx.Done():
			}
			continue
		}
		s, err := k.grant(ctx, waits(try+1))
		if err != nil {
			try++
			k.e.Log.Debug("no lease granted", "ttl", k.TTL, "error", err)
			if k.NoteBusy(err) {
				busy++
			}
			if !NoSpace(err) && (!Busy(err) || busy < BusyTries) {
				err = nil // the cause is unknown, or passes soon: a learner takes no requests yet
			}
			k.publish(nil, err)
			wait.Pause(ctx, try)
			continue
		}
		try, busy = 0, 0
		select {
		case <-k.wanted: // the callers that asked get this session
		default:
		}
		k.publish(s, nil)
		if k.e.rests() != nil { // Rest was called during the grant
			s.End(ErrResting)
		}
		k.keep(ctx, s)
		if ctx.Err() != nil {
			if s.End(ErrClosed); errors.Is(s.why, ErrClosed) {
				return // Close decides what happens to the lease
			}
		}
		k.publish(nil, nil)
		if errors.Is(s.why, errUnused) {
			k.e.Go(func() { k.e.giveBack(s.ID) }) // at once, even with a delay: no key uses the lease
			select {
			case <-k.wanted:
			case <-ctx.Done():
			}
			continue
		}
		if errors.Is(s.why, ErrResting) {
			k.e.handOver(s)
			continue
		}
		k.e.Log.Warn("session lost", "lease", fmt.Sprintf("%x", int64(s.ID)), "why", s.why)
		k.e.Lost(s.why)
		k.e.retire(s)
	}
}

// waits returns the timeout for the given try of a repeatable request. A request can get lost with the raft leader or
// the connection that carried it, and nobody reports that. So the first tries are short: otherwise one outage could
// swallow the request, and the next outage its retry.
func waits(try int) time.Duration { return min(QuorumCheckTimeout<<min(try-1, 3), TryTimeout) }

// grant takes a lease. The grant counts as a quorum check at the time of sending, since a majority agreed to the lease
// after that. If an earlier try still creates a lease, that one has no keys and expires by itself.
func (k *Keeper) grant(ctx context.Context, timeout time.Duration) (*Session, error) {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sent, before := k.e.Clock.Now(), k.e.source.Load()
	r, err := k.e.Etcd.Grant(space.Reserve(tctx), k.seconds())
	if err != nil {
		return nil, fmt.Errorf("grant a lease: %w", err)
	}
	k.e.asking()(nil) // a majority has agreed to the lease
	k.e.heard(before, r.ResponseHeader)
	k.answered(sent)
	k.e.remember(r.ID, k.Delay) // before any key can be put under it
	s := newSession(k.e.Clock, r.ID, life{ttl: k.usable(r.TTL), delay: k.Delay, sent: sent}, k.notify, k.Hurry)
	if !s.check() {
		k.e.retire(s)
		return nil, fmt.Errorf("grant a lease: answered after %v, past its deadline", time.Duration(k.e.Clock.Now()-sent))
	}
	if k.Marked {
		k.e.Go(func() { k.mark(s) })
	}
	return s, nil
}

// keep renews the session until it is lost or ctx ends.
func (k *Keeper) keep(ctx context.Context, s *Session) {
	for {
		l := s.snapshot()
		l.brisk = k.Marked && s.isHeld()
		left := time.Duration(l.next() - k.e.Clock.Now())
		t := time.NewTimer(min(max(left, 0), wakeEvery))
		due := left <= wakeEvery
		select {
		case <-t.C:
		case <-k.probe:
			due = true
		case <-s.Gone.Done():
		case <-ctx.Done():
		}
		t.Stop()
		if ctx.Err() != nil || !s.check() || s.endUnused(k.e.Clock.Now()-Instant(unusedFor)) {
			return
		}
		if !due {
			continue
		}
		err := k.checkQuorum(ctx, s)
		switch {
		case Denied(err):
			k.publish(s, err)
		case k.trouble != nil: // only this goroutine writes it
			k.publish(s, nil)
		}
		if err != nil && ctx.Err() == nil {
			k.e.Log.Debug("session not proven", "lease", fmt.Sprintf("%x", int64(s.ID)), "error", err)
			wait.Sleep(ctx, rand.N(min(20*time.Millisecond, k.TTL/100))) // sessions should not try again all at once
		}
	}
}

// checkTimeout is the timeout of each request of a quorum check. It is short, since a request can get lost with the
// raft leader. It grows where every answer is slow, or no check would ever succeed. It always leaves time for another
// try before the deadline.
func (k *Keeper) checkTimeout(left time.Duration) time.Duration {
	return max(min(QuorumCheckTimeout, k.TTL/2), min(k.slow, left/3, TryTimeout))
}

// checkQuorum sends one quorum check: the linearizable read first, then the keep-alive.
func (k *Keeper) checkQuorum(ctx context.Context, s *Session) error {
	sent := k.e.Clock.Now()
	timeout := k.checkTimeout(time.Duration(s.snapshot().until() - sent))
	k.slow = 2 * timeout // replaced below if the check succeeds
	readTerm, err := k.read(ctx, timeout)
	if err != nil {
		s.failed()
		return fmt.Errorf("read before the lease is renewed: %w", err)
	}
	ttl, keepTerm, err := k.keepAlive(ctx, timeout, s.ID)
	switch {
	case LeaseGone(err):
		s.End(ErrLeaseGone)
		return err
	case err != nil:
		s.failed()
		return fmt.Errorf("keep the lease alive: %w", err)
	}
	k.slow = 2 * time.Duration(k.e.Clock.Now()-sent)
	k.answered(sent)
	return s.confirmed(quorumCheck{sent: sent, ttl: ttl, readTerm: readTerm, keepTerm: keepTerm})
}

func (k *Keeper) read(ctx context.Context, timeout time.Duration) (term uint64, err error) {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	h, err := k.e.Probe(tctx)
	return h.GetRaftTerm(), err
}

func (k *Keeper) keepAlive(ctx context.Context, timeout time.Duration, id clientv3.LeaseID) (ttl time.Duration, term uint64, err error) {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := k.e.Etcd.KeepAliveOnce(tctx, id)
	if err != nil {
		return 0, 0, err
	}
	return k.usable(r.TTL), r.ResponseHeader.GetRaftTerm(), nil
}
