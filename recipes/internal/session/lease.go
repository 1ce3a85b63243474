package session

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// trackLease records a lease that this client may own.
func (e *Engine) trackLease(id clientv3.LeaseID, delay time.Duration) {
	e.leasesMu.Lock()
	defer e.leasesMu.Unlock()
	e.leases[id] = delay == 0
	_ = e.recordLocked() // an unrecorded lease expires by itself
}

func (e *Engine) untrackLease(id clientv3.LeaseID) {
	e.leasesMu.Lock()
	defer e.leasesMu.Unlock()
	delete(e.leases, id)
	e.leaseReleased.Broadcast()
	_ = e.recordLocked() // revoking a missing lease is harmless
}

func (e *Engine) recordLocked() error {
	if e.RecordLeases == nil {
		return nil
	}
	ids := make([]int64, 0, len(e.leases))
	for id, early := range e.leases {
		if early {
			ids = append(ids, int64(id))
		}
	}
	slices.Sort(ids)
	return e.RecordLeases(ids)
}

// PreventEarlyRevoke ensures that the next start of this process does not revoke the session's lease. It must return
// true before the deadline is exposed: the caller may pass that time to something that outlives the process, such as an
// address with a lifetime in the kernel.
//
// If the disk fails, or hangs until the deadline, it returns false, and no future deadline may be exposed.
func (e *Engine) PreventEarlyRevoke(s *Session) bool {
	if s.survivesRestart.Load() {
		return true
	}
	deadline := time.NewTimer(time.Duration(s.Deadline() - e.Clock.Now()))
	defer deadline.Stop()
	recorded := make(chan error, 1)
	if !e.Go(func() { recorded <- e.preventEarlyRevoke(s.ID) }) {
		return false
	}
	select {
	case err := <-recorded:
		if err != nil {
			e.Log.Warn("no deadline is reported: the lease list was not updated, so the next start would revoke this lease early", "err", err)
			return false
		}
		s.survivesRestart.Store(true)
		return true
	case <-deadline.C:
		return false
	}
}

func (e *Engine) preventEarlyRevoke(id clientv3.LeaseID) error {
	e.leasesMu.Lock()
	defer e.leasesMu.Unlock()
	if !e.leases[id] {
		return nil
	}
	e.leases[id] = false
	err := e.recordLocked()
	e.leases[id] = err != nil
	return err
}

// revokeAfterExpiry revokes the lease of a lost session, but not before its earliest expiry, so holders have time to
// notice the loss. It also waits until registrations have moved to another lease: a new raft leader restarts every TTL,
// which keeps them visible. A lease with a delay is left to expire.
func (e *Engine) revokeAfterExpiry(s *Session) {
	if s.snapshot().delay > 0 {
		e.untrackLease(s.ID)
		return
	}
	e.Go(func() {
		if left := time.Duration(s.snapshot().earliestExpiry() - e.Clock.Now()); left > 0 && s.cause != ErrLeaseGone && !wait.Sleep(e.Context, left) {
			return
		}
		if !s.waitUnpinned(e.Context) {
			return
		}
		e.revokeWithRetry(s.ID)
	})
}

// revokeWithRetry revokes a lease, retrying until it succeeds or the engine closes.
func (e *Engine) revokeWithRetry(id clientv3.LeaseID) {
	for try := 1; ; try++ {
		err := e.revoke(e.Context, id, attemptTimeout(try))
		if err == nil {
			return
		}
		e.Log.Debug("lease not revoked", "lease", fmt.Sprintf("%x", int64(id)), "err", err)
		if !wait.Backoff(e.Context, try) {
			return
		}
	}
}

func (e *Engine) revoke(ctx context.Context, id clientv3.LeaseID, timeout time.Duration) error {
	tctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := Revoke(tctx, e.Etcd, id); err != nil {
		return err
	}
	e.untrackLease(id)
	return nil
}

// Revoke revokes a lease. It is no error if the lease is gone already.
func Revoke(ctx context.Context, c *clientv3.Client, id clientv3.LeaseID) error {
	if _, err := c.Revoke(ctx, id); err != nil && !IsLeaseNotFound(err) {
		return fmt.Errorf("revoke lease %x: %w", int64(id), err)
	}
	return nil
}

// closeTimeout is how long Close waits for its last requests.
const closeTimeout = time.Second

// revokeAll revokes all leases except busy ones. On those it waits until the other claims are
// withdrawn.
func (e *Engine) revokeAll(busy func(clientv3.LeaseID) bool) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	e.leasesMu.Lock()
	ids := slices.Sorted(maps.Keys(e.leases))
	e.leasesMu.Unlock()
	for _, id := range ids {
		if busy(id) {
			e.untrackLease(id) // or the next client of this process would revoke it: see Options.Remember
			continue
		}
		if err := e.revoke(ctx, id, closeTimeout); err != nil {
			e.Log.Warn("lease not revoked at close", "err", err)
		}
	}
	e.mu.Lock()
	pending := slices.Collect(maps.Keys(e.pending))
	e.mu.Unlock()
	for _, w := range pending {
		if err := w.Wait(ctx); errors.Is(err, ErrUnknownOutcome) {
			return
		}
	}
}
