package recipes

import (
	"context"

	"github.com/quorate/quorate/internal/wait"
)

// A releasedRowError is the error of a call of Run that has released its row's lock, as lockexec.Run does. The row's task
// ends with that lock, so the assigner must count the failure.
type releasedRowError struct {
	error
	awaitChange func(context.Context) // returns when the row differs from that of the call, or the context is done
}

func (e *releasedRowError) Unwrap() error { return e.error }

// recordRelease passes such an error to the part. It spares a lock of several rows, which would all wait for the backoff.
func (l *reconcileLoop[T]) recordRelease(p *tablePart, key string, value []byte, result term) {
	if !l.hasLockPerRow() || !result.resignedWithError() {
		return
	}
	p.failure.CompareAndSwap(nil, &releasedRowError{result.err, func(ctx context.Context) { l.awaitChange(ctx, key, value) }})
}

// awaitChange returns when ctx is done, or the row differs from value. A row that keeps changing gets a call each second.
func (l *reconcileLoop[T]) awaitChange(ctx context.Context, key string, value []byte) {
	wait.Sleep(ctx, stepDownDelay)
	for state := range l.table.cache.Watch(ctx) {
		if row := state.Data.get(key); row == nil || !isSameRow[T](row.value, value) {
			return
		}
	}
}
