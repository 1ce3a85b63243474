package recipes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// listedPollInterval is how often a pending request checks that its instance is still listed.
const listedPollInterval = 250 * time.Millisecond

// sendWhileListed sends a request to the instance, and enforces TransportOptions.UnlistedTimeout.
func (t *transport) sendWhileListed(req *http.Request, to *record) (*http.Response, error) {
	if t.unlistedTimeout <= 0 {
		return t.base.RoundTrip(req)
	}
	ctx, cancel := context.WithCancelCause(req.Context())
	waiting, stopWaiting := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		if t.awaitUnlisted(waiting, to) {
			cancel(problem.Refuse(ErrUnlisted, "unlisted", fmt.Sprintf("instance %q of service %q has not responded at %s", to.ID, t.s.name, to.Addr),
				fmt.Sprintf("it has not been listed there for %v", t.unlistedTimeout), "see who is registered: "+session.Service.Command("show", t.s.name)))
		}
	})
	resp, err := t.base.RoundTrip(req.WithContext(ctx))
	stopWaiting()
	watching.Wait()
	if cause := context.Cause(ctx); errors.Is(cause, ErrUnlisted) {
		if err == nil && resp.Body != nil { // the header arrived concurrently, and the body is truncated
			resp.Body.Close()
		}
		err = cause
	}
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = notifyOnClose(resp.Body, func() { cancel(nil) })
	return resp, nil
}

// awaitUnlisted waits until the instance has been unlisted for the timeout. It returns false if ctx is done first.
func (t *transport) awaitUnlisted(ctx context.Context, in *record) bool {
	var since time.Time // zero while it is listed
	for wait.Sleep(ctx, listedPollInterval) {
		all := t.s.cache.Load().Data.records
		switch i, found := findID(all, in.ID); {
		case found && all[i].Addr == in.Addr:
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= t.unlistedTimeout:
			return true
		}
	}
	return false
}
