package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

// drainState implements Options.Drain.
type drainState struct {
	ctx    context.Context // cancelled by the first call of Drain
	cancel context.CancelFunc

	mu       sync.Mutex
	deadline time.Time // end of the grace period
	calls    int       // of Consume and Subscribe
	changes  wait.Notifier
}

// Drain is the first step of Close. Consume and Subscribe begin no more handlers, and return ErrClosed once the running
// ones have returned. Drain waits for that until Options.Drain has passed or ctx is done. All other calls keep working.
// Without Options.Drain it does nothing.
func (c *Client) Drain(ctx context.Context) {
	d := &c.drain
	d.mu.Lock()
	if d.deadline.IsZero() {
		d.deadline = time.Now().Add(c.opt.Drain)
	}
	ctx, cancel := context.WithDeadline(ctx, d.deadline)
	defer cancel()
	d.mu.Unlock()
	d.cancel()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // Close deals with handlers that still run
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.calls == 0, d.changes.Changed(), nil
	})
}

// drainContexts splits the context of a Consume or Subscribe. Handlers start until acceptCtx is done, and run until
// handlerCtx is done, Options.Drain later. The caller must call done.
func (c *Client) drainContexts(ctx context.Context) (acceptCtx, handlerCtx context.Context, done func()) {
	if c.opt.Drain <= 0 {
		return ctx, ctx, func() {}
	}
	d := &c.drain
	d.addCalls(1)
	acceptCtx, stop := context.WithCancelCause(ctx)
	handlerCtx, cancelHandlers := context.WithCancelCause(context.WithoutCancel(ctx))
	closed := func() { stop(session.ClosedError()) }
	if d.ctx.Err() != nil {
		closed()
	}
	var timing sync.WaitGroup
	timing.Go(func() {
		select {
		case <-acceptCtx.Done():
		case <-d.ctx.Done():
			closed()
		}
		wait.Sleep(handlerCtx, c.opt.Drain)
		cancelHandlers(context.Cause(acceptCtx))
	})
	return acceptCtx, handlerCtx, func() {
		stop(nil)
		cancelHandlers(nil)
		timing.Wait()
		d.addCalls(-1)
	}
}

func (d *drainState) addCalls(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls += n
	d.changes.Broadcast()
}
