package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// ErrResting is the cause of claims that are lost because their process releases everything: see
// Engine.Rest.
var ErrResting = errors.New("this process releases everything that it holds")

// Rest ends all sessions, and has keepers take no lease until Wake. The lease of each ends once
// nothing runs under it any more.
func (e *Engine) Rest() {
	e.mu.Lock()
	if e.awake == nil {
		e.awake = make(chan struct{})
	}
	keepers := slices.Collect(maps.Values(e.keepers))
	e.mu.Unlock()
	for _, k := range keepers {
		if s, _ := k.Look(); s != nil {
			s.End(ErrResting)
		}
	}
}

// Wake ends Rest.
func (e *Engine) Wake() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.awake != nil {
		close(e.awake)
		e.awake = nil
	}
}

// rests returns a channel that closes with Wake; nil if the engine does not rest.
func (e *Engine) rests() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.awake
}

// handOver revokes the lease of a session that Rest has ended: as soon as the callbacks under it
// have returned, or at its natural end if somebody may rely on that.
func (e *Engine) handOver(s *Session) {
	if s.snapshot().delay > 0 {
		e.forget(s.ID) // the server ends it
		return
	}
	e.Go(func() {
		<-s.Gone.Done() // all holders have been told
		if !e.Returned(e.Context, s.ID) && !wait.Sleep(e.Context, time.Duration(s.snapshot().expires()-e.Clock.Now())) {
			return
		}
		e.giveBack(s.ID)
	})
}

// Given waits until no lease is left, or ctx ends.
func (e *Engine) Given(ctx context.Context) error {
	return wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		e.leasesMu.Lock()
		defer e.leasesMu.Unlock()
		return len(e.leases) == 0, e.given.Changed(), nil
	})
}
