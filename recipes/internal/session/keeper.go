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
	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

const (
	QuorumCheckTimeout = time.Second     // usual timeout of each request of a lease renewal; see checkTimeout
	RequestTimeout     = 5 * time.Second // timeout for one attempt of any other request
	clockCheckInterval = time.Second     // longest wait between clock readings, since timers stop during a suspend
	idleLeaseTimeout   = 5 * time.Minute // how long a lease is kept while no lock or other recipe uses it
)

// LeaseConfig configures a lease. TTL and Delay are normally whole seconds, etcd's unit. A marked lease is timed more
// precisely: an attached key, the mark, holds TTL+Delay in milliseconds, and the raft leader revokes the lease if it is
// not renewed for that long. etcd's own expiry rounds up to seconds, and adds an election timeout with each new leader.
type LeaseConfig struct {
	TTL    time.Duration
	Delay  time.Duration // how much longer than TTL the server keeps the lease; see recipes.LockOptions.Delay
	Marked bool          // the lease gets a mark; package leasemark has the format
}

// seconds returns the TTL to request from etcd.
func (c LeaseConfig) seconds() int64 { return int64((c.TTL + c.Delay + time.Second - 1) / time.Second) }

// usableTTL returns how long the owner may rely on a lease that etcd granted for that many seconds. It may exceed TTL,
// because etcd may grant more than was requested.
//
// For a marked lease it is at most TTL, since the raft leader revokes that after TTL+Delay regardless.
func (c LeaseConfig) usableTTL(seconds int64) time.Duration {
	granted := time.Duration(seconds)*time.Second - c.Delay
	if c.Marked {
		return min(granted, c.TTL)
	}
	return granted
}

// A Keeper keeps one lease alive by quorum checks, and acquires a new one if it is lost.
//
// All claims with the same LeaseConfig share the lease. After idleLeaseTimeout without claims the keeper revokes it,
// and acquires a new one on demand. Otherwise a process would keep a lease for every TTL that it has ever used.
type Keeper struct {
	e *Engine
	LeaseConfig

	renewNow chan struct{} // requests a quorum check
	wanted   chan struct{} // signals that a caller waits for a session
	// adaptiveTimeout is twice the duration of the last quorum check, or twice its timeout if it failed; see
	// checkTimeout. It is owned by run.
	adaptiveTimeout time.Duration

	latency   latencyStats
	admission admit.Limiter
	lastBusy  atomic.Pointer[Instant] // when the server last rejected a lease or a claim as too busy; or nil

	mu        sync.Mutex
	cur       *Session      // the current session; nil while there is none
	err       error         // why the server rejects a lease or its quorum check
	published int           // counts the calls of publish
	changes   wait.Notifier // signals a change of cur, err or the session's status
}

func newKeeper(e *Engine, cfg LeaseConfig) *Keeper {
	return &Keeper{e: e, LeaseConfig: cfg, renewNow: make(chan struct{}, 1), wanted: make(chan struct{}, 1)}
}

func (k *Keeper) notify() {
	k.mu.Lock()
	k.changes.Broadcast()
	k.mu.Unlock()
}

func (k *Keeper) publish(s *Session, rejection error) {
	k.mu.Lock()
	k.cur = s
	k.err = rejection
	k.published++
	k.mu.Unlock()
	k.notify()
}

// Current returns the current session, or nil if there is none. It also returns a channel that closes when the session
// or its state may have changed.
func (k *Keeper) Current() (*Session, <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.cur, k.changes.Changed()
}

// Session waits for a live session, which is one whose lease was renewed recently. It returns an error if ctx is done,
// or if the server rejects a lease for lack of space or permission.
//
// A rejection from before this call may be stale, and is never returned. The keeper asks for a lease in the background,
// and publishes the result of each attempt. The first result during this call may still belong to an attempt that began
// before the call. So Session returns a rejection only from the second result on.
func (k *Keeper) Session(ctx context.Context) (*Session, error) { return k.session(ctx, false) }

// SessionUnlessBusy is like Session, but also returns if the server is too busy for a lease.
func (k *Keeper) SessionUnlessBusy(ctx context.Context) (*Session, error) {
	return k.session(ctx, true)
}

func (k *Keeper) session(ctx context.Context, unlessBusy bool) (live *Session, err error) {
	minPublished := 0 // rejections are ignored as possibly stale until k.published reaches this value; see Session
	err = wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		k.mu.Lock()
		s := k.cur
		rejection := k.err
		published := k.published
		changed := k.changes.Changed()
		k.mu.Unlock()
		if minPublished == 0 {
			minPublished = published + 2
		}
		waitsOutOverload := !unlessBusy && IsBusy(rejection)
		if published < minPublished || waitsOutOverload {
			rejection = nil
		}
		if s != nil && s.IsLive() {
			live = s
			return true, nil, nil
		}
		wait.Signal(k.wanted)
		return false, changed, rejection
	})
	return live, err
}

// RenewNow requests an immediate renewal. Call it on any sign that the lease may be gone.
func (k *Keeper) RenewNow() { wait.Signal(k.renewNow) }

// RecordBusy reports whether err says that the server is too busy. If so, it records the time for WasBusy.
func (k *Keeper) RecordBusy(err error) bool {
	if !IsBusy(err) {
		return false
	}
	now := k.e.Clock.Now()
	k.lastBusy.Store(&now)
	return true
}

// WasBusy reports whether the server rejected a lease or a claim as overloaded after since. A call that times out uses
// it to distinguish overload from a lost quorum. The call may have waited for a request that was sent before it began,
// so rejections up to RequestTimeout earlier count too.
func (k *Keeper) WasBusy(since Instant) bool {
	at := k.lastBusy.Load()
	return at != nil && *at >= since-Instant(RequestTimeout)
}

func (k *Keeper) run(ctx context.Context) {
	k.checkElectionTimeout()
	for try, busy := 0, 0; ctx.Err() == nil; {
		if resumed := k.e.suspension(); resumed != nil {
			select {
			case <-resumed:
			case <-ctx.Done():
			}
			continue
		}
		s, err := k.grant(ctx, attemptTimeout(try+1))
		if err != nil {
			try++
			k.e.Log.Debug("no lease granted", "ttl", k.TTL, "err", err)
			k.e.RecordCorruptAlarm(err)
			if k.RecordBusy(err) {
				busy++
			}
			overloaded := IsBusy(err) && busy >= MaxBusyAttempts
			if !IsNoSpace(err) && !etcderr.CodecFailed(err) && !overloaded {
				err = nil // do not fail the waiting callers: the error may pass soon, as when the member is still a learner
			}
			k.publish(nil, err)
			wait.Backoff(ctx, try)
			continue
		}
		try, busy = 0, 0
		k.publish(s, nil)
		if k.e.suspension() != nil { // Engine.Suspend was called during the grant
			s.End(ErrSuspended)
		}
		k.renewLoop(ctx, s)
		if ctx.Err() != nil {
			s.End(ErrClosed)
			if errors.Is(s.cause, ErrClosed) {
				return // Engine.Close decides whether to revoke the lease
			}
		}
		// Drain k.wanted, so that an old signal does not make the keeper take a lease that nobody wants. This is safe:
		// k.publish wakes each caller that still waits, and that caller signals again.
		select {
		case <-k.wanted:
		default:
		}
		k.publish(nil, nil)
		if errors.Is(s.cause, errUnused) {
			k.e.Go(func() { k.e.revokeWithRetry(s.ID) }) // no key uses the lease, so Delay does not apply
			select {
			case <-k.wanted:
			case <-ctx.Done():
			}
			continue
		}
		if errors.Is(s.cause, ErrSuspended) {
			k.e.revokeAfterCallbacks(s)
			continue
		}
		k.e.Log.Warn("session lost", "lease", fmt.Sprintf("%x", int64(s.ID)), "why", s.cause)
		k.e.OnSessionLost(s.cause)
		k.e.revokeAfterExpiry(s)
	}
}

// attemptTimeout returns the timeout for an attempt of an idempotent request, counting from 1. A request can be lost
// silently when the raft leader or a connection fails, so the first timeouts are short.
func attemptTimeout(try int) time.Duration {
	return min(QuorumCheckTimeout<<min(try-1, 3), RequestTimeout)
}

// grant asks etcd for a new lease, and returns a session for it. The session's deadline counts from the sending of the
// request. That is safe, because the server starts the TTL later, once a majority has committed the request.
//
// A call of grant that times out may still create a lease. Such a lease has no keys, and expires by itself.
func (k *Keeper) grant(ctx context.Context, timeout time.Duration) (*Session, error) {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sent := k.e.Clock.Now()
	before := k.e.lastHeader.Load()
	r, err := k.e.Etcd.Grant(space.Reserve(tctx), k.seconds())
	if err != nil {
		return nil, fmt.Errorf("grant a lease: %w", err)
	}
	k.e.beginProbe()(nil) // a quorum has responded
	k.e.observeHeader(before, r.ResponseHeader)
	k.recordLatency(sent)
	k.e.trackLease(r.ID, k.Delay) // before any key can be put under it
	s := newSession(k.e.Clock, r.ID, leaseState{ttl: k.usableTTL(r.TTL), delay: k.Delay, sent: sent}, k.notify, k.RenewNow)
	if !s.checkDeadline() {
		k.e.revokeAfterExpiry(s)
		return nil, fmt.Errorf("grant a lease: the response came after %v, past its deadline", time.Duration(k.e.Clock.Now()-sent))
	}
	if k.Marked {
		k.e.Go(func() { k.putMark(s) })
	}
	return s, nil
}

// renewLoop renews the session until it is lost or ctx is done.
func (k *Keeper) renewLoop(ctx context.Context, s *Session) {
	for {
		l := s.snapshot()
		l.fastRenewal = k.Marked && s.isHeld()
		left := time.Duration(l.nextRenewal() - k.e.Clock.Now())
		t := time.NewTimer(min(max(left, 0), clockCheckInterval))
		due := left <= clockCheckInterval
		select {
		case <-t.C:
		case <-k.renewNow:
			due = true
		case <-s.Context.Done():
		case <-ctx.Done():
		}
		t.Stop()
		if ctx.Err() != nil || !s.checkDeadline() {
			return
		}
		if s.endIfIdle(k.e.Clock.Now() - Instant(idleLeaseTimeout)) {
			return
		}
		if !due {
			continue
		}
		err := k.checkQuorum(ctx, s)
		switch {
		case IsDenied(err):
			k.publish(s, err)
		case k.err != nil: // safe without mu: only this goroutine writes k.err
			k.publish(s, nil)
		}
		if err != nil && ctx.Err() == nil {
			k.e.Log.Debug("session not confirmed", "lease", fmt.Sprintf("%x", int64(s.ID)), "err", err)
			wait.Sleep(ctx, rand.N(min(20*time.Millisecond, k.TTL/100))) // jitter
		}
	}
}

// checkTimeout returns the timeout of each request of a quorum check. left is the time until the session's deadline.
//
// The timeout is normally short, so that a lost request is retried soon: QuorumCheckTimeout, or half the TTL if that is
// less. The timeout grows when responses are slow, because otherwise no renewal would ever succeed. But it grows to at
// most a third of the remaining time, so that another attempt fits in before the deadline.
func (k *Keeper) checkTimeout(left time.Duration) time.Duration {
	return max(min(QuorumCheckTimeout, k.TTL/2), min(k.adaptiveTimeout, left/3, RequestTimeout))
}

// checkQuorum sends one quorum check: the linearizable read first, then the keep-alive.
func (k *Keeper) checkQuorum(ctx context.Context, s *Session) error {
	sent := k.e.Clock.Now()
	timeout := k.checkTimeout(time.Duration(s.snapshot().deadline() - sent))
	k.adaptiveTimeout = 2 * timeout // replaced below if the check succeeds
	readTerm, err := k.read(ctx, timeout)
	if err != nil {
		s.recordFailure()
		return fmt.Errorf("read before the lease is renewed: %w", err)
	}
	ttl, keepTerm, err := k.keepAlive(ctx, timeout, s.ID)
	switch {
	case IsLeaseNotFound(err):
		s.End(ErrLeaseGone)
		return err
	case err != nil:
		s.recordFailure()
		return fmt.Errorf("keep the lease alive: %w", err)
	}
	k.adaptiveTimeout = 2 * time.Duration(k.e.Clock.Now()-sent)
	k.recordLatency(sent)
	return s.recordRenewal(quorumCheck{sent: sent, ttl: ttl, readTerm: readTerm, keepTerm: keepTerm})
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
	return k.usableTTL(r.TTL), r.ResponseHeader.GetRaftTerm(), nil
}
