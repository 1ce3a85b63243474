package recipes_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A free lock is granted on the put's response, without the watch, if no other claim can have come in between.
// Otherwise the caller waits for the watch.
func TestFreeLockAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, f := w.process(recipes.Options{Owner: "b"})
		f.set(func(f *faults) { f.lag = 2 * time.Second })
		release := func(h *recipes.Held) {
			t.Helper()
			if err := h.Release(w.ctx); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute / 2) // until the cache shows it
		}
		must(a.Mutex("other").Lock(w.ctx)) // so that a has a lease
		release(must(b.Mutex("x").Lock(w.ctx)))

		began := time.Now()
		h := must(b.Mutex("x").Lock(w.ctx))
		if took := time.Since(began); took > time.Second {
			t.Errorf("a free lock took %v", took)
		}
		if _, err := a.Mutex("x").TryLock(w.ctx); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("another one tried: %v", err)
		}
		release(h)

		must(a.Mutex("x").Lock(w.ctx)) // b does not know yet
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if h, err := b.Mutex("x").Lock(ctx); err == nil {
			t.Errorf("two hold the lock: b's fence is %d", h.Fence())
		}
	})
}
