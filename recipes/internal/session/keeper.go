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

// Terms are the settings of a lease. TTL and Delay are whole seconds, unless the lease is marked. A mark is a key on
// the lease that tells the raft leader to end the lease sooner than etcd would.
type Terms struct {
	TTL    time.Duration
	Delay  time.Duration // LockOptions.Delay
	Marked bool          // the lease gets a mark of package leasemark
}

// seconds is the TTL to ask etcd for.
func (t Terms) seconds() int64 { return int64((t.TTL + t.Delay + time.Second - 1) / time.Second) }

// usable returns how long the owner may rely on a lease that etcd has granted for that many seconds. etcd may grant
// more than was asked for. But if t.Marked is set, a key on the lease tells the raft leader to revoke the lease after
// its exact TTL, so the owner gets at most t.TTL.
func (t Terms) usable(seconds int64) time.Duration {
	granted := time.Duration(seconds)*time.Second - t.Delay
	if t.Marked {
		return min(granted, t.TTL)
	}
	return granted
}

// A Keeper keeps one lease with the given Terms alive; a Session is that lease as its owner sees it. The keeper renews
// the lease by quorum checks (a linearizable read, then a keep-alive), and takes a new lease after a loss.
//
// All claims with the same Terms, such as the keys of locks, share the lease. After five minutes without claims the
// keeper revokes the lease, and takes a new one on demand. Otherwise a process would keep a lease for every TTL that it
// has ever used.
type Keeper struct {
	e *Engine
	Terms

	probe  chan struct{} // asks for a quorum check now
	wanted chan struct{} // somebody waits for a session
	slow   time.Duration // twice the duration of the last quorum check, or twice its timeout if it failed; owned by run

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
	k.cur = s
	k.trouble = trouble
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

// Session waits for a live session. It returns an error if ctx ends, or if the server refuses a lease for lack of space
// or permission. The keeper's next result may belong to a request from before this call. So Session reports a refusal
// only from the second result on.
func (k *Keeper) Session(ctx context.Context) (*Session, error) { return k.session(ctx, false) }

// SessionUnlessBusy is like Session, but also returns if the server is too busy for a lease.
func (k *Keeper) SessionUnlessBusy(ctx context.Context) (*Session, error) {
	return k.session(ctx, true)
}

func (k *Keeper) session(ctx context.Context, unlessBusy bool) (live *Session, err error) {
	fresh := 0 // the value of k.published from which a refusal is newer than this call
	err = wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		k.mu.Lock()
		s := k.cur
		trouble := k.trouble
		told := k.published
		moved := k.moved.Next()
		k.mu.Unlock()
		if fresh == 0 {
			fresh = told + 2
		}
		waitsOutOverload := !unlessBusy && Busy(trouble)
		if told < fresh || waitsOutOverload {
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

// Hurry asks for a renewal of the lease now. Call it when there is a sign that the lease may be gone.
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

// WasBusy reports whether the server has refused a lease or a claim as too busy since the given instant. A call that
// times out uses WasBusy to tell overload from a lost quorum. Refusals up to TryTimeout earlier count too, because the
// call may have waited for a request that the keeper had already sent.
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
				err = nil // do not fail the waiting callers: the error may pass soon, as when the member is still a learner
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
		if k.e.rests() != nil { // Engine.Rest, which ends all sessions, was called during the grant
			s.End(ErrResting)
		}
		k.keep(ctx, s)
		if ctx.Err() != nil {
			s.End(ErrClosed)
			if errors.Is(s.why, ErrClosed) {
				return // Close decides what happens to the lease
			}
		}
		k.publish(nil, nil)
		if errors.Is(s.why, errUnused) {
			k.e.Go(func() { k.e.giveBack(s.ID) }) // no key uses the lease, so there is no need to wait for Terms.Delay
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

// waits returns the timeout for the given try of an idempotent request, counting from 1. A request can be lost silently
// when the raft leader or a connection fails. So the first timeouts are short, and the retry goes out soon after the
// cluster is back.
func waits(try int) time.Duration { return min(QuorumCheckTimeout<<min(try-1, 3), TryTimeout) }

// grant takes a new lease. A majority commits the grant after it is sent, so the session's deadline can safely count
// from the time of sending. If an earlier try that timed out also creates a lease, that lease has no keys and expires
// by itself.
func (k *Keeper) grant(ctx context.Context, timeout time.Duration) (*Session, error) {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sent := k.e.Clock.Now()
	before := k.e.source.Load()
	r, err := k.e.Etcd.Grant(space.Reserve(tctx), k.seconds())
	if err != nil {
		return nil, fmt.Errorf("grant a lease: %w", err)
	}
	k.e.asking()(nil) // record that a majority has answered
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
		if ctx.Err() != nil || !s.check() {
			return
		}
		if s.endUnused(k.e.Clock.Now() - Instant(unusedFor)) {
			return
		}
		if !due {
			continue
		}
		err := k.checkQuorum(ctx, s)
		switch {
		case Denied(err):
			k.publish(s, err)
		case k.trouble != nil: // safe without mu: only this goroutine writes k.trouble
			k.publish(s, nil)
		}
		if err != nil && ctx.Err() == nil {
			k.e.Log.Debug("session not proven", "lease", fmt.Sprintf("%x", int64(s.ID)), "error", err)
			wait.Sleep(ctx, rand.N(min(20*time.Millisecond, k.TTL/100))) // sessions should not try again all at once
		}
	}
}

// checkTimeout returns the timeout of each request of a lease renewal (a read, then a keep-alive). The parameter left
// is the time until the session's deadline. The timeout is normally short, so that a lost request is retried soon. It
// grows when answers are slow, because otherwise no check would ever succeed. It grows to at most a third of left, to
// leave time for another try.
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
