package recipes_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/recipes"
)

// A lease that is rejected for lack of space yields that error and its advice, and not ErrNoQuorum.
func TestNoSpaceForALease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.full = true })
		for name, take := range map[string]func(ctx context.Context) error{
			"lock":     func(ctx context.Context) error { _, err := c.Mutex("a").Lock(ctx); return err },
			"try":      func(ctx context.Context) error { _, err := c.Mutex("a").TryLock(ctx); return err },
			"election": func(ctx context.Context) error { _, err := c.Election("a").Campaign(ctx, ""); return err },
			"registry": func(ctx context.Context) error {
				_, err := c.Register(ctx, recipes.Instance{Service: "a", Addr: "10.0.0.1:80"})
				return err
			},
			"queue": func(ctx context.Context) error {
				_, err := recipes.NewQueue[int](c, "a").Enqueue(ctx, 0)
				return err
			},
		} {
			began := time.Now()
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			err := take(ctx)
			if !errors.Is(err, rpctypes.ErrNoSpace) || errors.Is(err, recipes.ErrNoQuorum) || !strings.Contains(err.Error(), "make room first: peer status") {
				t.Errorf("%s: after %v: %v", name, time.Since(began), err)
			}
			cancel()
		}
		f.heal()
		must(c.Mutex("a").Lock(w.ctx))
	})
}

// A rejection that has crossed a socket is only a status and a text. It still matches its sentinel.
func TestRefusalSaysWhatIsFull(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		l := must(c.Election("a").Campaign(w.ctx, ""))
		f.set(func(f *faults) { f.full = true })
		for _, err := range []error{l.Proclaim(w.ctx, "new"), c.Semaphore("a", 1).SetLimit(w.ctx, 2)} {
			if !errors.Is(err, recipes.ErrDatabaseFull) {
				t.Error(err)
			}
		}
	})
}

// Consumers, candidates and registrations resume once there is space, whether it ran out before they started or after a
// lost lease.
func TestSpaceAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 2 * time.Second})
		other := recipes.NewQueue[int](w.any, "a")
		r := must(c.Register(w.ctx, recipes.Instance{Service: "a", Addr: "10.0.0.1:80"}))
		f.set(func(f *faults) { f.full = true })
		time.AfterFunc(time.Minute, f.heal)
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		handled := make(chan int)
		leads := make(chan struct{})
		ended := make(chan error, 2)
		go func() {
			ended <- recipes.NewQueue[int](c, "a").Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
				handled <- d.Value
				return nil
			})
		}()
		go func() {
			ended <- c.Election("a").Run(ctx, "", func(ctx context.Context, _ *recipes.Leadership) error {
				leads <- struct{}{}
				<-ctx.Done()
				return nil
			})
		}()
		time.Sleep(time.Minute)
		for round := range 3 {
			must(other.Enqueue(w.ctx, round))
			for range 2 {
				select {
				case <-handled:
				case <-leads:
				case err := <-ended:
					t.Fatalf("round %d: it gave up: %v", round, err)
				case <-time.After(5 * time.Second):
					t.Fatalf("round %d: did not resume after space was freed", round)
				}
			}
			time.Sleep(2 * time.Second)
			if err := r.Wait(w.ctx); err != nil {
				t.Errorf("round %d: %v", round, err)
			}
			f.set(func(f *faults) { f.cut, f.full = true, true })
			time.Sleep(5 * time.Second)
			f.set(func(f *faults) { f.cut = false; close(f.healed); f.healed = make(chan struct{}) })
			time.Sleep(time.Minute)
			f.heal()
		}
	})
}

// A handler is not rerun because its OnAck operations had to wait for space.
func TestAckWaitsForSpace(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 0))
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		handled := 0
		q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
			handled++
			d.OnAck(put("done", ""))
			f.set(func(f *faults) { f.full = true })
			time.AfterFunc(time.Minute, f.heal)
			return nil
		})
		if n := must(q.Len(w.ctx)); n != 0 || handled != 1 || len(keysUnder(t, w.m.Client(), "done")) != 1 {
			t.Errorf("handled %d times, %d left", handled, n)
		}
	})
}

// A consumer backs off while there is no space.
func TestConsumerWithoutSpace(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		go q.Consume(w.ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return nil })
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.full, f.txns = true, 0 })
		must(recipes.NewQueue[int](w.any, "a").Enqueue(w.ctx, 0))
		time.Sleep(10 * time.Minute)
		f.set(func(f *faults) {
			if f.txns > 2000 {
				t.Errorf("%d requests in ten minutes", f.txns)
			}
		})
		f.heal()
		time.Sleep(3 * time.Second)
		if n := must(q.Len(w.ctx)); n != 0 {
			t.Errorf("there is space, and %d items are left", n)
		}
	})
}
