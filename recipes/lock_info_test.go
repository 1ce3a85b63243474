package recipes_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

func TestInfo(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		if i := must(a.Mutex("a/b").Info(w.ctx)); len(i.Holders) != 0 || len(i.Waiters) != 0 || i.Path != "/quorate/v1/lock/a%2Fb/" {
			t.Errorf("a free lock: %+v", i)
		}
		h := must(a.Mutex("a/b").Lock(w.ctx))
		began := time.Now()
		time.Sleep(time.Second)
		next := startAcquire(t, b.Mutex("a/b").Lock)
		must(w.m.Client().Put(w.ctx, "/quorate/v1/lock/a%2Fb/cafe", "")) // etcdctl lock
		i := must(b.Mutex("a/b").Info(w.ctx))
		want := recipes.Contender{Owner: "a", Fence: h.Fence(), Since: began.UTC(), Key: h.Key()}
		if len(i.Holders) != 1 || i.Holders[0] != want {
			t.Errorf("%+v, want %+v", i.Holders, want)
		}
		if len(i.Waiters) != 2 || i.Waiters[0].Owner != "b" || i.Waiters[0].Since.Sub(began) != time.Second || i.Waiters[1].Owner != "" {
			t.Errorf("%+v", i.Waiters)
		}

		// Locks are listed by name, and other keys are ignored.
		must(a.RWMutex("a").RLock(w.ctx))
		must(b.RWMutex("a").RLock(w.ctx))
		must(a.Semaphore("s", 3).Acquire(w.ctx, 2))
		if err := b.Semaphore("t", 3).SetLimit(w.ctx, 7); err != nil {
			t.Fatal(err)
		}
		must(w.m.Client().Put(w.ctx, "/quorate/v1/lock/stray", ""))
		var names []string
		for _, l := range must(a.Locks(w.ctx)) {
			names = append(names, l.Name)
			if l.Name == "a" && (len(l.Holders) != 2 || !l.Holders[0].Shared) {
				t.Errorf("%+v", l)
			}
		}
		if !slices.Equal(names, []string{"a", "a/b"}) {
			t.Errorf("locks %q", names)
		}
		all := must(a.Semaphores(w.ctx))
		if len(all) != 2 || all[0].Limit != 3 || all[0].Used != 2 || all[1].Name != "t" || all[1].Limit != 7 {
			t.Errorf("%+v", all)
		}
		releaseAll(t, h)
		releaseAll(t, <-next) // or it might still wait when its client is closed
	})
}

func TestWatchLock(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		ctx, cancel := context.WithCancel(w.ctx)
		got := make(chan string, 10)
		ended := make(chan error, 1)
		go func() {
			for l, err := range a.Mutex("x").Watch(ctx) {
				if err != nil {
					ended <- err
					return
				}
				who := "nobody"
				if len(l.Holders) > 0 {
					who = l.Holders[0].Owner
				}
				got <- who
			}
		}()
		next := func(want string) {
			t.Helper()
			synctest.Wait()
			if len(got) != 1 {
				t.Fatalf("%d changes, want 1", len(got))
			}
			if who := <-got; who != want {
				t.Fatalf("%s holds it, want %s", who, want)
			}
		}
		next("nobody")
		h := must(b.Mutex("x").Lock(w.ctx))
		next("b")
		f.loseWatches()
		releaseAll(t, h)
		time.Sleep(time.Second)
		next("nobody")
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		go func() {
			for _, err := range a.Mutex("x").Watch(w.ctx) {
				if err != nil {
					ended <- err
				}
			}
		}()
		synctest.Wait()
		a.Close(w.ctx)
		if err := <-ended; !errors.Is(err, recipes.ErrClosed) {
			t.Error(err)
		}
	})
}

func TestBreak(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{Owner: "a"})
		b, _ := w.process(recipes.Options{Owner: "b"})
		must(a.Mutex("warm").Lock(w.ctx))
		late := make(chan struct{})
		f.set(func(f *faults) { f.late, f.lateOnce = late, true })
		h := must(a.Mutex("x").Lock(w.ctx)) // by its second try: the first is still in flight
		next := startAcquire(t, b.Mutex("x").Lock)
		last := startAcquire(t, a.Mutex("x").Lock)
		if err := b.Mutex("x").Break(w.ctx, h.Fence()+1000); err != nil || !h.Valid() {
			t.Fatalf("broke another fence: %v", err)
		}
		if err := b.Mutex("x").Break(w.ctx, h.Fence()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if h.Valid() || !errors.Is(h.Err(), recipes.ErrLost) || !isAcquired(next) {
			t.Fatalf("valid %v, %v", h.Valid(), h.Err())
		}
		close(late)
		releaseAll(t, <-next)
		releaseAll(t, <-last) // unless the first attempt joined the wait queue now

		// A broken waiter moves to the end of the wait queue.
		h = must(a.Mutex("x").Lock(w.ctx))
		first, second := startAcquire(t, b.Mutex("x").Lock), startAcquire(t, a.Mutex("x").Lock)
		if err := a.Mutex("x").Break(w.ctx, must(a.Mutex("x").Info(w.ctx)).Waiters[0].Fence); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		releaseAll(t, h)
		if isAcquired(first) || !isAcquired(second) {
			t.Fatal("a broken waiter kept its position")
		}
		releaseAll(t, <-second)
		releaseAll(t, <-first)
	})
}
