package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/line"
)

const (
	mostAhead = 256                   // most items taken before a handler is free
	aheadFor  = 20 * time.Millisecond // take ahead what the handlers need in this time
)

// A handler works on one item. The operations in more are carried out together with the item's
// ack.
type handler func(ctx context.Context, t *take) (more []clientv3.Op, err error)

// consume handles up to n items at a time, until ctx ends or the client is closed. After the
// loss of its lease it continues on another one, while the earlier handlers end.
func (q *queue) consume(ctx context.Context, n int, handle handler) error {
	if q.err != nil {
		return q.err
	}
	if n < 1 {
		return optionError(fmt.Sprintf("queue %q: a concurrency of %d", q.name, n), "it is how many items are handled at the same time", "give 1 or more")
	}
	free := make(chan struct{}, n) // holds one value for each running handler
	ctx, working, done := q.c.drained(ctx)
	defer done()
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		k, err := q.newConsumer(ctx)
		if err != nil && errors.Is(context.Cause(ctx), ErrClosed) {
			return line.ClosedError()
		}
		if err != nil {
			return err
		}
		if !q.c.enterCallback(k.held) {
			k.leave()
			return line.ClosedError()
		}
		sctx := k.held.Context(ctx)
		serving.Go(func() {
			k.serve(sctx, k.held.Context(working), n, free, handle)
			k.leave()
			q.c.leaveCallback(ctx, k.held)
		})
		<-sctx.Done()
		switch {
		case q.c.engine.Open.Err() != nil:
			return line.ClosedError()
		case ctx.Err() != nil:
			return fmt.Errorf("consume queue %q: %w", q.name, context.Cause(ctx))
		}
		q.c.engine.Log.Warn("the consumer lost its place; starting again", "queue", q.name, "error", k.held.Err())
	}
}

// serve handles items with n goroutines until ctx ends. The handlers run until working ends.
func (k *consumer) serve(ctx, working context.Context, n int, free chan struct{}, handle handler) {
	var workers sync.WaitGroup
	defer workers.Wait()
	defer context.AfterFunc(ctx, k.close)()
	p := &pace{n: n}
	var run func()
	run = func() {
		w, more := &handlerContext{parent: working}, true
		defer func() {
			if more { // a handler has ended this goroutine, as t.FailNow does
				workers.Go(run)
			}
		}()
		for more {
			more = k.turn(ctx, w, p, free, handle)
		}
	}
	for range n {
		workers.Go(run)
	}
}

// turn waits for an item and handles it. It returns false if no other will come.
func (k *consumer) turn(ctx context.Context, w *handlerContext, p *pace, free chan struct{}, handle handler) bool {
	select {
	case free <- struct{}{}:
		defer func() { <-free }()
	case <-ctx.Done():
		return false
	}
	ts := k.next(ctx, 1)
	for _, t := range ts {
		if k.fit(ctx, t) {
			k.work(w, t, p, handle)
		}
	}
	return len(ts) > 0
}

func (k *consumer) work(w *handlerContext, t *take, p *pace, handle handler) {
	ctx := w.parent
	k.seen.Begin(&t.work, t.label.Trace, t.label.TraceState)
	var more []clientv3.Op
	began, err := time.Now(), errNoReturn
	defer func() {
		took := time.Since(began)
		k.q.mu.Lock()
		settled := t.settled // the handler has settled it by itself, and that counts
		t.halt = nil
		if !k.over {
			k.ahead = p.ahead(took)
		}
		k.q.mu.Unlock()
		if settled {
			return
		}
		v := backlog.Judge(err, t.state.Attempt, ctx.Err() != nil, k.of.retries())
		if v.Fate != backlog.Done {
			more = nil
		}
		k.carryOut(t, v, more)
	}()
	hctx := w.contextFor(t)
	defer k.supervise(hctx)()
	more, err = handle(t.work.Context(hctx), t)
}

// fit reports whether to handle the item: its payload exists, and not too many consumers have died
// while they had it.
func (k *consumer) fit(ctx context.Context, t *take) bool {
	if t.isGone() || errors.Is(k.held.Err(), ErrLost) {
		return false // another consumer may have it by now
	}
	if ctx.Err() != nil || k.held.ctx.Err() != nil {
		k.carryOut(t, backlog.Verdict{Fate: backlog.Back, Uncounted: true}, nil)
		return false
	}
	if k.of.opt.MaxAttempts > 0 && t.state.Attempt > k.of.opt.MaxAttempts {
		why := t.state.Why
		if why == "" {
			why = "its consumer was gone before it was settled"
		}
		k.carryOut(t, backlog.Verdict{Fate: backlog.Dead, Why: why}, nil)
		return false
	}
	if !t.label.Large {
		return true
	}
	var err error
	if t.payload, err = k.of.payload(ctx, t.id); err != nil {
		k.carryOut(t, backlog.Verdict{Fate: backlog.Back, Uncounted: true}, nil)
		return false
	}
	if t.payload == nil {
		k.carryOut(t, backlog.Verdict{Fate: backlog.Dead, Why: "its payload is gone"}, nil)
	}
	return t.payload != nil
}

// A pace says how many items to take ahead: as many as the handlers need within a moment. More
// would keep them from idle consumers.
type pace struct {
	n int // handlers

	mu   sync.Mutex
	mean time.Duration // mean time of a handler; recent ones count more
}

func (p *pace) ahead(took time.Duration) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mean == 0 {
		p.mean = took
	}
	p.mean += (took - p.mean) / 8
	if p.mean > aheadFor {
		return 0
	}
	return int(min(int64(p.n)*int64(aheadFor)/int64(max(p.mean, time.Microsecond)), mostAhead))
}
