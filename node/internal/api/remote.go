package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// Callers of a mounted handler are remote: a network is between them and the node. So an open
// connection does not prove that the caller is alive, and a closed one does not prove that the caller
// has stopped. idleTracker covers the first case, and awaitPromisedDeadline the second.

// remoteIdleTimeout is how long a remote caller keeps a hold without refreshing it.
const remoteIdleTimeout = 30 * time.Second

var (
	errIdleTimeout = &problem.Error{Problem: problem.Problem{
		Code: "forgotten",
		What: "your hold was released",
		Why:  fmt.Sprintf("it has not been refreshed for %v", remoteIdleTimeout),
		Do:   "acquire it again, and send GET /v1/holds/ID every few seconds",
	}}
	errNoFlush = &problem.Error{Problem: problem.Problem{
		Code: "no-flush",
		What: "this server cannot stream a response",
		Why:  "the program wraps its http.ResponseWriter in one that cannot flush",
		Do:   "give that wrapper the method Unwrap, or mount the handler outside of it",
	}}
)

// An idleTracker cancels the request of a remote caller that stops refreshing its holds. A waiter has no ID to refresh,
// so its death is noticed only after it gets a hold.
type idleTracker struct {
	mu    sync.Mutex
	holds int         // including items and instances
	timer *time.Timer // runs while holds > 0
}

type idleTrackerKey struct{}

// touch records activity, and adds delta to the number of holds.
func (t *idleTracker) touch(delta int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.holds += delta
	if t.holds > 0 {
		t.timer.Reset(remoteIdleTimeout)
	} else {
		t.timer.Stop()
	}
}

// longLived wraps a handler with a long-lived response. The request of a remote caller is also cancelled when the node
// shuts down, or after remoteIdleTimeout.
func (hs *Holds) longLived(serve http.HandlerFunc) http.HandlerFunc {
	if !hs.Remote {
		return cancelOnHalfClose(serve)
	}
	return cancelOnHalfClose(func(w http.ResponseWriter, r *http.Request) {
		if !canFlush(w) {
			writeErrorStatus(w, http.StatusNotImplemented, errNoFlush)
			return
		}
		var watching sync.WaitGroup
		defer watching.Wait()
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		p := &idleTracker{timer: time.NewTimer(remoteIdleTimeout)}
		p.touch(0)
		watching.Go(func() {
			select {
			case <-p.timer.C:
				cancel(errIdleTimeout)
			case <-hs.API.Done:
				cancel(errClosing)
			case <-ctx.Done():
			}
		})
		serve(w, r.WithContext(context.WithValue(ctx, idleTrackerKey{}, p)))
	})
}

// nodeCancelCause returns why the node has cancelled a request, or nil if it has not.
func nodeCancelCause(request context.Context) error {
	if cause := context.Cause(request); errors.Is(cause, errIdleTimeout) || errors.Is(cause, errClosing) {
		return cause
	}
	return nil
}

// canFlush reports whether http.ResponseController can flush w. The check sends nothing.
func canFlush(w http.ResponseWriter) bool {
	for {
		switch inner := w.(type) {
		case http.Flusher, interface{ FlushError() error }:
			return true
		case interface{ Unwrap() http.ResponseWriter }:
			w = inner.Unwrap()
		default:
			return false
		}
	}
}

// awaitPromisedDeadline waits until the seconds that were promised to a remote caller are over, or until the caller
// releases h. A proxy may have closed the connection without the caller knowing.
func (h *hold) awaitPromisedDeadline() {
	h.mu.Lock()
	h.stopping = true
	t := time.NewTimer(time.Until(h.promisedRelative))
	h.mu.Unlock()
	defer t.Stop()
	if errors.Is(h.held.Err(), recipes.ErrLost) {
		return // the hold is lost already, so waiting protects nothing
	}
	select {
	case <-h.releaseRequested:
	case <-t.C:
	}
}
