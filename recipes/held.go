package recipes

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// Held is what an acquire returns: a lock that is held until Release, or until it is lost. All methods are safe for
// concurrent use, also after a release or loss.
type Held struct {
	c       *Client
	session *session.Session
	claim   *session.Claim
	req     request
	fence   int64
	since   session.Instant
	span    *observe.Span // covers the time that it is held

	inCallback bool // guarded by c.mu
	counted    bool // guarded by c.mu; it is counted in c.callbacks

	ended    atomic.Bool
	lost     chan struct{}
	ctx      context.Context // cancelled when the lock is no longer held
	cancel   context.CancelCauseFunc
	contexts sync.Map // results of Context: parent → *heldContext
	busy     atomic.Bool

	mu           sync.Mutex
	err          error // why it was lost
	deadline     session.Instant
	deadlineRead bool // Deadline was called while the lock was held
	released     *session.Withdrawal
}

// grant returns the claim as a Held; nil if it was lost meanwhile.
func (c *Client) grant(callerCtx context.Context, r request, cl *session.Claim, rev int64) *Held {
	ctx, cancel := context.WithCancelCause(context.Background())
	h := &Held{c: c, session: cl.Session, claim: cl, req: r, fence: rev, lost: make(chan struct{}), ctx: ctx, cancel: cancel}
	if r.isObserved() {
		h.since, h.span = c.engine.Clock.Now(), c.observer.Start(callerCtx, "hold", r.kind.Noun, r.name)
	}
	c.mu.Lock()
	c.held[h] = struct{}{}
	c.mu.Unlock()
	if cl.Hold((*sessionHolder)(h), rev) {
		return h
	}
	c.mu.Lock()
	delete(c.held, h)
	c.mu.Unlock()
	cancel(ErrLost)
	h.span.End(ErrLost)
	return nil
}

// Key returns the etcd key of the claim: /quorate/v1/lock/<name>/<lease>.<n>. It is never used
// again.
func (h *Held) Key() string { return h.claim.Key }

// Fence returns the fencing token: the create revision of Key. Later holders of a lock always have higher fences. Pass
// it to the resource that the lock protects, which must reject a fence that is lower than one it has seen.
func (h *Held) Fence() int64 { return h.fence }

// TTL returns the time to live that the server granted the lease.
func (h *Held) TTL() time.Duration { return h.session.TTL() }

// Valid reports whether the lock is held now. It only reads the clock, which takes about 1 µs.
// If the process or the machine was paused, it is false on the first instruction afterwards,
// before any channel or context can tell.
func (h *Held) Valid() bool { return !h.ended.Load() && h.session.Alive() }

// Deadline changes how the lock is freed: once it was called, a crash or Client.Close frees the lock only after its
// TTL. It returns the time until which the lock is held if the cluster becomes unreachable; each renewal advances it.
// It precedes the lease's earliest expiry on the server by a tenth of the TTL, and at least 250 ms; below MinTTL, by an
// eighth. After a loss or a release it does not change.
//
// You may give this time to something that outlives the process, such as an address with a lifetime in the kernel. From
// the first call on, only a release or Break frees the lock early. After a restart of the process or Client.Close, the
// next holder waits for the TTL. So do the next holders of this client's other locks with the same TTL. The first call
// may write to disk, and waits for that until the deadline at most. If the disk rejects, the deadline is now.
func (h *Held) Deadline() time.Time {
	h.mu.Lock()
	ended := h.ended.Load()
	h.deadlineRead = h.deadlineRead || !ended // before it is known, or Close could free the lock in between
	h.mu.Unlock()
	if !ended && !h.c.engine.PreventEarlyRevoke(h.session) {
		return h.c.engine.Clock.Time(min(h.c.engine.Clock.Now(), h.session.Deadline()))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended.Load() {
		return h.c.engine.Clock.Time(h.deadline)
	}
	return h.c.engine.Clock.Time(h.session.Deadline())
}

func (h *Held) deadlineWasRead() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.deadlineRead
}

// Lost returns a channel that closes when the lock is lost: at the deadline, when the key is
// found deleted, or by Client.Close. Release does not close it.
func (h *Held) Lost() <-chan struct{} { return h.lost }

// Err returns nil while the lock is held, and after a Release in time. Otherwise it says why the lock was lost, and
// wraps ErrLost, or ErrClosed if the client was closed.
func (h *Held) Err() error {
	if !h.ended.Load() {
		h.session.IsLost() // ends the session if the deadline has passed
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// Context returns a context that is cancelled with parent, and when the lock is lost or released. That happens by the
// Deadline, before the lease can expire on the server. context.Cause wraps ErrLost, ErrClosed or ErrReleased. If the
// process or the machine is paused, cancellation is late: check Valid right before any step that needs the lock.
//
// For the same parent it returns the same context, which stays in memory until it is cancelled.
func (h *Held) Context(parent context.Context) context.Context {
	key := any(parent)
	if !reflect.ValueOf(parent).Comparable() {
		key = new(heldContext) // a parent that cannot be compared gets a new context each time
	}
	v, _ := h.contexts.Load(key)
	t, known := v.(*heldContext)
	if !known {
		ctx, cancel := context.WithCancelCause(context.WithValue(h.span.Context(parent), h, parent)) // for releaseContext
		t = &heldContext{ctx, cancel}
		h.contexts.Store(key, t)
		stop := context.AfterFunc(h.ctx, func() { cancel(context.Cause(h.ctx)) })
		context.AfterFunc(ctx, func() { stop(); h.contexts.CompareAndDelete(key, t) })
	}
	if h.ctx.Err() != nil {
		t.cancel(context.Cause(h.ctx)) // at once, without waiting for AfterFunc
	}
	return t.ctx
}

// A heldContext is cancelled with its parent and with a Held.
type heldContext struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// Guard returns a condition for any etcd transaction: that this claim still exists. So a former holder's write is
// rejected.
func (h *Held) Guard() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(h.claim.Key), "=", h.fence)
}

// MarkInUse marks the lock as in use, as the callback of Do does. Client.Close waits for done, and until then neither
// releases the lock nor revokes its lease. done also starts the release. A lock can be marked only once.
//
// The error wraps ErrReleased, ErrLost or ErrClosed if the lock is not held any more. Any other error says that it is
// already marked.
func (h *Held) MarkInUse() (done func(), err error) {
	h.session.IsLost() // ends the session if the deadline has passed
	if h.ctx.Err() != nil {
		return nil, context.Cause(h.ctx)
	}
	if !h.busy.CompareAndSwap(false, true) {
		return nil, fmt.Errorf("%s is in use by another call, which releases it at the end; acquire it again for this one", h.req.describe())
	}
	if !h.c.enterCallback(h) {
		return nil, session.ClosedError()
	}
	return sync.OnceFunc(func() { h.c.endCallback(h) }), nil // Err and Release report a loss
}

// Release releases the lock. It first makes Valid false and cancels the lock's contexts, and returns when the server
// has confirmed the release. If ctx is done first, the error wraps ErrUnknownOutcome, and the release continues in the
// background. If ctx is a context of this lock, which the release itself cancels, Release still waits for up to 5 s. If
// ctx can never be cancelled, like context.Background, Release gives up in the same way after one TTL without quorum.
//
// Another call waits again and does nothing else. If the lock had been lost before, the error
// wraps ErrLost or ErrClosed: another process may have held it at the same time.
func (h *Held) Release(ctx context.Context) error {
	ctx, cancel := h.releaseContext(ctx)
	defer cancel()
	ctx, stop := h.boundByTTL(ctx)
	defer stop()
	w, err := h.beginRelease(ctx)
	if err != nil {
		return err
	}
	switch err := w.Wait(ctx); {
	case err == nil:
		return nil
	case errors.Is(err, session.ErrKeyGone), errors.Is(err, session.ErrLeaseGone):
		return lostError(h.req.describe(), err)
	case context.Cause(ctx) == errReleaseTimeout:
		why, do := h.c.engine.ExplainNoQuorum()
		what := "the release of " + h.req.describe() + " was not confirmed within its TTL, and continues in the background"
		return problem.Refuse(errors.Join(ErrUnknownOutcome, ErrNoQuorum), "no-quorum", what, why, do)
	default:
		return fmt.Errorf("release %s, which continues in the background: %w", h.req.describe(), err)
	}
}

var errReleaseTimeout = errors.New("no quorum for one TTL")

// boundByTTL replaces a context that can never be cancelled. The result is cancelled after one TTL, or later if the
// cluster is only slow and still renews the lease.
func (h *Held) boundByTTL(ctx context.Context) (context.Context, func()) {
	if ctx.Done() != nil {
		return ctx, func() {}
	}
	bounded, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(h.TTL(), func() {
		for h.session.Alive() && bounded.Err() == nil {
			wait.Sleep(bounded, h.TTL()/10)
		}
		cancel(errReleaseTimeout)
	})
	return bounded, func() {
		timer.Stop()
		cancel(nil)
	}
}

// releaseContext returns a context that survives the release of h. If ctx came from h.Context, which the release
// cancels, it uses the parent instead, with ctx's deadline and at most releaseTimeout.
func (h *Held) releaseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	parent, own := ctx.Value(h).(context.Context)
	if !own || (ctx.Err() != nil && !errors.Is(context.Cause(ctx), ErrReleased)) {
		return ctx, func() {}
	}
	until := time.Now().Add(releaseTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(until) {
		until = d
	}
	return context.WithDeadline(parent, until)
}

// releaseAsync starts the release, once, and does not wait for it. It returns an error if the lock was
// already lost.
func (h *Held) releaseAsync() (*session.Withdrawal, error) {
	return h.beginRelease(h.ctx) // h.ctx is cancelled by then, so this does not block
}

// beginRelease is releaseAsync for a caller that waits anyway. It may block until ctx is done.
func (h *Held) beginRelease(ctx context.Context) (*session.Withdrawal, error) {
	h.session.IsLost() // ends the session if the deadline has passed
	h.mu.Lock()
	if h.err != nil {
		defer h.mu.Unlock()
		return nil, h.err
	}
	first := h.released == nil
	var run func(context.Context)
	if first {
		h.endLocked() // before the key can be deleted
		h.cancel(releasedError{h})
		h.released, run = h.claim.BeginWithdrawal()
	}
	w := h.released
	h.mu.Unlock()
	if first {
		h.finish(nil)
		h.observeEnd(nil)
		h.req.emit(h.c, "released", "released", h.fence)
	}
	if run != nil {
		run(ctx)
	}
	return w, nil
}

// releasedError is the cause of contexts that a release cancels. Its text is built on demand.
type releasedError struct{ h *Held }

func (e releasedError) Error() string { return e.h.req.describe() + ": " + ErrReleased.Error() }
func (releasedError) Unwrap() error   { return ErrReleased }

// lose ends the Held after a loss, or in Close. See session.Holder.
func (h *Held) lose(why error) bool {
	h.mu.Lock()
	if h.ended.Load() {
		h.mu.Unlock()
		return false
	}
	h.endLocked()
	h.err = lostError(h.req.describe(), why)
	deadlineRead := h.deadlineRead
	h.mu.Unlock()
	if errors.Is(why, session.ErrSuspended) {
		h.c.mu.Lock()
		if deadlineRead || !h.counted {
			h.c.retainedLeases[h.session.ID] = true // its user may rely on the TTL
		}
		h.c.mu.Unlock()
	}
	h.finish(h.err)
	close(h.lost)
	switch {
	case errors.Is(why, session.ErrKeyGone):
		h.claim.Withdraw() // otherwise a put that was sent twice could bring the key back
	case !errors.Is(why, ErrClosed):
		h.claim.Forget() // the lease takes the key with it
	}
	return true
}

// report writes the log and the event of a loss.
func (h *Held) report(why error) {
	if h.req.logLoss != nil {
		h.req.logLoss(h.req.name, why)
	} else {
		h.c.engine.Log.Warn(h.req.kind.Noun+" lost", "name", h.req.name, "fence", h.fence, "why", why)
	}
	h.req.emit(h.c, "lost", why.Error(), h.fence)
	h.observeEnd(why)
}

func (h *Held) observeEnd(lost error) {
	if h.req.isObserved() {
		h.c.observer.Meter.Series(observe.Holds, h.req.kind.Noun).Time(time.Duration(h.c.engine.Clock.Now() - h.since))
		h.span.End(lost)
	}
}

// sessionHolder implements session.Holder without exporting those methods on Held.
type sessionHolder Held

func (h *sessionHolder) Lose(why error) bool { return (*Held)(h).lose(why) }
func (h *sessionHolder) Report(why error)    { (*Held)(h).report(why) }

func (h *Held) endLocked() {
	h.deadline = h.session.Deadline()
	if !h.deadlineRead { // never report a future deadline for a finished lock
		h.deadline = min(h.deadline, h.c.engine.Clock.Now())
	}
	h.ended.Store(true)
}

func (h *Held) finish(cause error) {
	h.cancel(cause)
	h.session.RemoveHolder((*sessionHolder)(h))
	h.c.mu.Lock()
	delete(h.c.held, h)
	h.c.mu.Unlock()
}
