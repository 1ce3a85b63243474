package inprocess

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

const (
	maxIdleWorkers = 8
	maxStuckCalls  = 1024 // calls that have outlasted their callers; further calls wait outside etcd

	// cancelTimeout is how long a call may take to notice that its context is done.
	cancelTimeout = 100 * time.Millisecond
)

// workers is a goroutine pool for the calls that take the locks of etcd's store. A commit holds those locks for as long
// as the disk hangs, and no context cancels that wait. Workers are reused, since a new goroutine must grow its stack.
//
// Workers exit with the member. The server waits for those that read its store; see storeGuard.
type workers struct {
	memberCtx context.Context
	calls     chan func() // to an idle worker
	idle      atomic.Int32
	stuck     atomic.Int32
}

// HasStuckCalls reports whether a call is still inside etcd, although its caller has given up.
func (w *workers) HasStuckCalls() bool { return w.stuck.Load() > 0 }

func (w *workers) start(call func()) {
	select {
	case w.calls <- call:
	default:
		go w.work(call)
	}
}

func (w *workers) work(call func()) {
	for ; call != nil; call = w.next() {
		call()
	}
}

// next waits for a call. It returns nil if this worker is not needed any more.
func (w *workers) next() func() {
	defer w.idle.Add(-1)
	if w.idle.Add(1) > maxIdleWorkers {
		return nil
	}
	select {
	case call := <-w.calls:
		return call
	case <-w.memberCtx.Done():
		return nil
	}
}

// runCancelable returns the result of call, or an error soon after ctx is done. The call may then still run, so it must
// not write to its caller's memory. With nil workers, or a ctx that cannot be cancelled, the call runs inline.
func runCancelable[T any](ctx context.Context, w *workers, call func() (T, error)) (zero T, _ error) {
	if w == nil || ctx.Done() == nil {
		return call()
	}
	for w.stuck.Load() >= maxStuckCalls && w.memberCtx.Err() == nil {
		if !wait.Sleep(ctx, cancelTimeout) {
			return zero, stuckError(ctx)
		}
	}
	var result struct {
		v       T
		err     error
		decided atomic.Bool // set by whoever is first: the call that returns, or its caller that gives up
	}
	done := make(chan struct{})
	w.start(func() {
		result.v, result.err = call()
		if result.decided.Swap(true) {
			w.stuck.Add(-1)
		}
		close(done)
	})
	select {
	case <-done:
		return result.v, result.err
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-time.After(cancelTimeout):
	}
	if result.decided.Swap(true) {
		return result.v, result.err
	}
	w.stuck.Add(1)
	return zero, stuckError(ctx)
}

func stuckError(ctx context.Context) error {
	return fmt.Errorf("%w: the member in this process is waiting for this machine's disk or CPUs; see peer status", ctx.Err())
}
