package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// Callers that name the same locks in different orders do not deadlock.
func TestLockAll(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var wg sync.WaitGroup
		inside := 0
		for range 3 {
			c, _ := w.process(recipes.Options{})
			for range 4 {
				wg.Go(func() {
					for range 20 {
						names := []string{"a", "b", "c", "b"}
						rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
						a := must(c.LockAll(w.ctx, names))
						inside++
						if inside != 1 || !a.Valid() || a.Err() != nil || len(a.Guards()) != 3 ||
							a.Held("a").Fence() >= a.Held("c").Fence() || a.Held("d") != nil {
							t.Errorf("%d hold all; %v", inside, a.Err())
						}
						time.Sleep(time.Millisecond)
						inside--
						if err := a.Release(w.ctx); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
		for _, name := range []string{"a", "b", "c"} {
			if ks := w.keys(name); len(ks) != 0 {
				t.Errorf("left in the wait queue: %v", ks)
			}
		}
	})
}

// An invalid name is rejected before any lock is awaited.
func TestLockAllBadName(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(w.any.Mutex("a").Lock(w.ctx))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if _, err := w.any.LockAll(ctx, []string{"a", strings.Repeat("b", 256)}); !errors.Is(err, recipes.ErrName) {
			t.Errorf("LockAll returned %v", err)
		}
	})
}

// A loss during the acquisition restarts it; a later loss is reported.
func TestLockAllLost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		h := must(b.Mutex("y").Lock(w.ctx))
		got := make(chan *recipes.HeldAll, 1)
		go func() { got <- must(a.LockAll(w.ctx, []string{"z", "x", "y"})) }()
		synctest.Wait()
		first := must(b.Mutex("x").Info(w.ctx)).Holders[0].Fence
		if err := b.Mutex("x").Break(w.ctx, first); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		releaseAll(t, h)
		all := <-got
		if !all.Valid() || all.Held("x").Fence() <= first {
			t.Fatalf("valid %v, x with fence %d, which was %d when it was lost", all.Valid(), all.Held("x").Fence(), first)
		}
		work := all.Context(w.ctx)
		must(w.m.Client().Delete(w.ctx, all.Held("y").Key()))
		<-all.Lost()
		<-work.Done()
		if all.Valid() || !errors.Is(context.Cause(work), recipes.ErrLost) || !errors.Is(all.Err(), recipes.ErrLost) {
			t.Errorf("valid %v, %v, %v", all.Valid(), context.Cause(work), all.Err())
		}
		if !all.Held("x").Valid() {
			t.Error("the others are lost too")
		}
		if err := all.Release(w.ctx); !errors.Is(err, recipes.ErrLost) || len(w.keys("x")) != 0 {
			t.Error(err, w.keys("x"))
		}

		// Giving up leaves nothing.
		h = must(b.Mutex("y").Lock(w.ctx))
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if _, err := a.LockAll(ctx, []string{"x", "y"}); !errors.Is(err, context.DeadlineExceeded) || len(w.keys("x")) != 0 || len(w.keys("y")) != 1 {
			t.Errorf("%v; in the wait queue %v %v", err, w.keys("x"), w.keys("y"))
		}
		if _, err := a.LockAll(w.ctx, []string{"x", ""}); !errors.Is(err, recipes.ErrName) || len(w.keys("x")) != 0 {
			t.Error(err)
		}
		releaseAll(t, h)
	})
}

// Memory grows linearly with the number of locks.
func TestLockAllOfMany(t *testing.T) {
	testenv.Long(t)
	inVirtualTime(t, func(t *testing.T, w *world) {
		heap := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		names := make([]string, 500)
		for i := range names {
			names[i] = fmt.Sprint(i)
		}
		before := heap()
		a := must(w.any.LockAll(w.ctx, names))
		if n := (heap() - before) / int64(len(names)); n > 60_000 {
			t.Errorf("%d bytes for each lock", n)
		}
		if err := a.Release(w.ctx); err != nil {
			t.Error(err)
		}
	})
}
