package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
)

// draining is what a client needs for Options.Drain.
type draining struct {
	begun context.Context // ends with the first call of Drain
	begin context.CancelFunc

	mu    sync.Mutex
	until time.Time // when the time of the handlers is over
	calls int       // of Consume and Subscribe
	left  wait.News
}

// Drain is the first step of Close. Consume and Subscribe begin no more handlers, and return ErrClosed
// once the running ones have returned. Drain waits for that until Options.Drain has passed or ctx
// ends. All other calls go on working. Without Options.Drain it does nothing.
func (c *Client) Drain(ctx context.Context) {
	d := &c.draining
	d.mu.Lock()
	if d.until.IsZero() {
		d.until = time.Now().Add(c.opt.Drain)
	}
	ctx, cancel := context.WithDeadline(ctx, d.until)
	defer cancel()
	d.mu.Unlock()
	d.begin()
	_ = wait.Until(ctx, func() (bool, <-chan struct{}, error) { // Close deals with handlers that still run
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.calls == 0, d.left.Next(), nil
	})
}

// drained splits the context of a Consume or Subscribe. Handlers begin until taking ends, and run
// until working ends, which is Options.Drain later. The caller must call done.
func (c *Client) drained(ctx context.Context) (taking, working context.Context, done func()) {
	if c.opt.Drain <= 0 {
		return ctx, ctx, func() {}
	}
	d := &c.draining
	d.count(1)
	taking, stop := context.WithCancelCause(ctx)
	working, halt := context.WithCancelCause(context.WithoutCancel(ctx))
	closed := func() { stop(line.ClosedError()) }
	if d.begun.Err() != nil {
		closed()
	}
	var timing sync.WaitGroup
	timing.Go(func() {
		select {
		case <-taking.Done():
		case <-d.begun.Done():
			closed()
		}
		wait.Sleep(working, c.opt.Drain)
		halt(context.Cause(taking))
	})
	return taking, working, func() {
		stop(nil)
		halt(nil)
		timing.Wait()
		d.count(-1)
	}
}

func (d *draining) count(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls += n
	d.left.Tell()
}
