package recipes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Release is confirmed even if it gets the lock's own context, which it cancels.
func TestReleaseByItsOwnContext(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		free := func() {
			t.Helper()
			if ks := w.keys("x"); len(ks) != 0 {
				t.Errorf("still in the wait queue: %v", ks)
			}
		}
		check(t, c.Mutex("x").Do(w.ctx, func(ctx context.Context, h *recipes.Held) error {
			check(t, h.Release(ctx))
			free()
			return h.Release(ctx)
		}))
		h := must(c.Mutex("x").Lock(w.ctx))
		ctx, cancel := context.WithTimeout(h.Context(w.ctx), time.Second)
		defer cancel()
		check(t, h.Release(ctx))
		free()
		a := must(c.LockAll(w.ctx, []string{"x", "y", "z"}))
		check(t, a.Release(a.Context(w.ctx)))
		free()
		l := must(c.Election("x").Campaign(w.ctx, ""))
		check(t, l.Resign(l.Context(w.ctx)))
	})
}

// The timeout error of a closed semaphore names the limit, and not other waiters.
func TestWaitForClosedSemaphore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		s := w.any.Semaphore("x", 1)
		check(t, s.SetLimit(w.ctx, 0))
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := s.Acquire(ctx, 1); err == nil || !strings.Contains(err.Error(), "its limit is 0") {
			t.Errorf("Acquire returned %v", err)
		}
	})
}
