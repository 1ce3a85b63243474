package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// ErrSuspended is the cause of claims that are lost to Engine.Suspend.
var ErrSuspended = errors.New("this process releases everything that it holds")

// Suspend ends all sessions, and stops keepers from acquiring leases until Resume. Each lease is revoked once nothing
// runs under it.
func (e *Engine) Suspend() {
	e.mu.Lock()
	if e.resumed == nil {
		e.resumed = make(chan struct{})
	}
	keepers := slices.Collect(maps.Values(e.keepers))
	e.mu.Unlock()
	for _, k := range keepers {
		if s, _ := k.Current(); s != nil {
			s.End(ErrSuspended)
		}
	}
}

// Resume undoes Suspend.
func (e *Engine) Resume() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.resumed != nil {
		close(e.resumed)
		e.resumed = nil
	}
}

// suspension returns a channel that Resume closes; nil unless the engine is suspended.
func (e *Engine) suspension() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.resumed
}

// revokeAfterCallbacks revokes the lease of a suspended session as soon as its callbacks have returned, or at its
// earliest expiry if a holder may rely on the TTL.
func (e *Engine) revokeAfterCallbacks(s *Session) {
	if s.snapshot().delay > 0 {
		e.untrackLease(s.ID) // it is left to expire
		return
	}
	e.Go(func() {
		<-s.Context.Done() // all holders have been notified
		if !e.WaitCallbacks(e.Context, s.ID) && !wait.Sleep(e.Context, time.Duration(s.snapshot().earliestExpiry()-e.Clock.Now())) {
			return
		}
		e.revokeWithRetry(s.ID)
	})
}

// WaitReleased waits until no lease is left, or ctx is done.
func (e *Engine) WaitReleased(ctx context.Context) error {
	return wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		e.leasesMu.Lock()
		defer e.leasesMu.Unlock()
		return len(e.leases) == 0, e.leaseReleased.Changed(), nil
	})
}
