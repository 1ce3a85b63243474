package recipes_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// acquireWeight is an Acquire of that weight.
func acquireWeight(s *recipes.Semaphore, weight int) func(context.Context) (*recipes.Held, error) {
	return func(ctx context.Context) (*recipes.Held, error) { return s.Acquire(ctx, weight) }
}

func TestSemaphore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		x, y := a.Semaphore("x", 4), b.Semaphore("x", 4)
		h1, h2 := must(x.Acquire(w.ctx, 1)), must(y.Acquire(w.ctx, 2))
		big := startAcquire(t, acquireWeight(x, 3))
		small := startAcquire(t, acquireWeight(y, 1))
		if isAcquired(big) || isAcquired(small) {
			t.Fatal("more than 4 are held, or the small one overtook the big one")
		}
		if _, err := y.TryAcquire(w.ctx, 1); !errors.Is(err, recipes.ErrLocked) {
			t.Errorf("overtook a waiter: %v", err)
		}
		i := must(x.Info(w.ctx))
		if i.Limit != 4 || i.Used != 3 || len(i.Holders) != 2 || len(i.Waiters) != 2 || i.Waiters[0].Weight != 3 || i.Holders[1].Owner != "b" {
			t.Errorf("%+v", i)
		}
		releaseAll(t, h2)
		if !isAcquired(big) || isAcquired(small) {
			t.Fatal("want the large weight granted and the small one blocked")
		}
		releaseAll(t, h1)
		releaseAll(t, <-small, <-big)
		releaseAll(t, must(x.TryAcquire(w.ctx, 4)))
		err := x.Do(w.ctx, 3, func(ctx context.Context, h *recipes.Held) error {
			_, err := y.TryAcquire(ctx, 2)
			return err
		})
		if !errors.Is(err, recipes.ErrLocked) {
			t.Error(err)
		}
	})
}

func TestSemaphoreRefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		for _, tt := range []struct{ limit, weight int }{{0, 1}, {-1, 1}, {3, 0}, {3, -1}, {3, 4}} {
			s := c.Semaphore("x", tt.limit)
			if _, err := s.Acquire(w.ctx, tt.weight); !errors.Is(err, recipes.ErrWeight) {
				t.Errorf("%+v: Acquire: %v", tt, err)
			}
			if _, err := s.TryAcquire(w.ctx, tt.weight); !errors.Is(err, recipes.ErrWeight) {
				t.Errorf("%+v: TryAcquire: %v", tt, err)
			}
		}
		if err := c.Semaphore("x", 1).SetLimit(w.ctx, -1); !errors.Is(err, recipes.ErrWeight) {
			t.Error(err)
		}
		if _, err := c.Semaphore("", 1).Acquire(w.ctx, 1); !errors.Is(err, recipes.ErrName) {
			t.Error(err)
		}
	})
}

// A stored limit applies to all processes. Lowering it revokes nothing, and binds later callers.
func TestSetLimit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		x, y := a.Semaphore("x", 2), b.Semaphore("x", 2)
		set := func(n int) {
			t.Helper()
			if err := x.SetLimit(w.ctx, n); err != nil {
				t.Fatal(err)
			}
		}
		held := []*recipes.Held{must(x.Acquire(w.ctx, 1)), must(y.Acquire(w.ctx, 1))}
		third := startAcquire(t, acquireWeight(y, 1))
		set(3)
		if !isAcquired(third) {
			t.Fatal("the limit was raised, and nobody got more")
		}
		held = append(held, <-third)
		heavy := make(chan error, 1)
		go func() {
			_, err := y.Acquire(w.ctx, 2)
			heavy <- err
		}()
		synctest.Wait()
		set(1)
		if err := <-heavy; !errors.Is(err, recipes.ErrWeight) {
			t.Errorf("weight 2 with limit 1: %v", err)
		}
		next := startAcquire(t, acquireWeight(x, 1))
		i := must(y.Info(w.ctx))
		if i.Limit != 1 || i.Used != 3 || len(i.Waiters) != 1 {
			t.Errorf("%+v", i)
		}
		for _, h := range held {
			if isAcquired(next) || !h.Valid() {
				t.Fatal("one more than the limit allows, or a holder was ended")
			}
			releaseAll(t, h)
		}
		if !isAcquired(next) {
			t.Fatal("blocked despite free capacity")
		}
		releaseAll(t, <-next)
		set(0)
		closed := startAcquire(t, acquireWeight(x, 1))
		if _, err := y.TryAcquire(w.ctx, 1); !errors.Is(err, recipes.ErrLocked) || isAcquired(closed) {
			t.Errorf("got something of a closed semaphore: %v", err)
		}
		set(1)
		releaseAll(t, <-closed)
	})
}

// A delayed SetLimit with an unknown outcome must not undo a later one.
func TestLateLimit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		s := c.Semaphore("x", 1)
		late := make(chan struct{})
		f.set(func(f *faults) { f.late = late })
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if err := s.SetLimit(ctx, 9); !errors.Is(err, recipes.ErrUnknownOutcome) {
			t.Fatal(err)
		}
		f.set(func(f *faults) { f.late = nil })
		if err := s.SetLimit(w.ctx, 2); err != nil {
			t.Fatal(err)
		}
		close(late)
		time.Sleep(time.Second)
		if i := must(s.Info(w.ctx)); i.Limit != 2 {
			t.Errorf("%+v", i)
		}
	})
}

// Recipes of different kinds are independent, even with the same name.
func TestKindsAreIndependent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		must(c.Mutex("x").Lock(w.ctx))
		must(c.Semaphore("x", 1).TryAcquire(w.ctx, 1))
		must(c.Mutex("limit").TryLock(w.ctx))
		must(c.Mutex("x/limit").TryLock(w.ctx))
	})
}
