package session

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// quorumState tracks whether a quorum is reachable. An engine inside a node uses the node's quorum checks; any other
// uses the probes that it sends anyway. Leases never depend on it: a lock's deadline comes only from its own renewals.
type quorumState struct {
	own       majority.Record
	probing   atomic.Bool // reprobe runs
	notifying bool        // notifyQuorumObservers runs; guarded by Engine.mu

	mu      sync.Mutex
	changes wait.Notifier
}

func (q *quorumState) changed() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changes.Broadcast()
}

// reprobeInterval is the time between probes while the cluster is unreachable.
const reprobeInterval = time.Second

// Majority returns whether this process reaches a quorum, and a channel that closes when that may have changed.
func (e *Engine) Majority() (majority.Fact, <-chan struct{}) {
	if e.Source != nil {
		return e.Source.Majority()
	}
	e.quorum.mu.Lock()
	defer e.quorum.mu.Unlock()
	return e.quorum.own.State().Fact(), e.quorum.changes.Changed()
}

// Refresh asks for a new quorum check in the background, if the last one is old.
func (e *Engine) Refresh() {
	if e.Source != nil {
		e.Source.Refresh()
	} else if time.Since(e.quorum.own.State().Proven) >= majority.Timeout {
		e.quorum.own.RecordRequest()
		e.reprobe(0)
	}
}

// beginProbe records the start of a probe. The caller passes the probe's error to finish.
func (e *Engine) beginProbe() (finish func(error)) {
	if e.Source != nil {
		return func(error) {}
	}
	e.quorum.own.RecordRequest()
	return func(err error) {
		if err == nil || IsDenied(err) { // a user may be allowed to read only some keys
			e.quorum.own.Proved()
		} else {
			e.reprobe(reprobeInterval)
		}
	}
}

// reprobe probes after pause, and repeats that until any probe succeeds.
func (e *Engine) reprobe(pause time.Duration) {
	if !e.quorum.probing.CompareAndSwap(false, true) {
		return
	}
	e.Go(func() {
		for ; wait.Sleep(e.Context, pause); pause = reprobeInterval {
			if !e.quorum.own.Sure() {
				ctx, cancel := context.WithTimeout(e.Context, RequestTimeout)
				e.Probe(ctx) // the record has the outcome
				cancel()
			}
			// A probe that failed before this store has left its retry to this goroutine.
			e.quorum.probing.Store(false)
			if e.quorum.own.Sure() || !e.quorum.probing.CompareAndSwap(false, true) {
				return
			}
		}
	})
}

// A quorumObserver is a replica whose readers see whether a quorum is confirmed.
type quorumObserver interface{ OnQuorumChange() }

// notifyQuorumObservers notifies them whenever quorum is lost or regained.
func (e *Engine) notifyQuorumObservers() {
	for {
		_, changed := e.Majority()
		var observers []quorumObserver
		e.mu.Lock()
		for _, v := range e.views {
			if c, ok := v.replica.(quorumObserver); ok {
				observers = append(observers, c)
			}
		}
		e.mu.Unlock()
		for _, c := range observers {
			c.OnQuorumChange()
		}
		select {
		case <-changed:
		case <-e.Context.Done():
			return
		}
	}
}

// StaleCacheError returns the error for a cause from package majority.
func StaleCacheError(cause error) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-quorum", What: "this process's cache may be stale", Why: cause.Error(), Do: "see the cause: peer status",
	}, Err: errors.Join(ErrNoQuorum, cause)}
}
