package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A lock stays unavailable for its delay after the holder is lost, even if the process closes or restarts. A release
// has no delay.
func TestDelay(t *testing.T) {
	const delay = 15 * time.Second
	opts := recipes.LockOptions{TTL: 4 * time.Second, Delay: delay}
	for name, end := range map[string]func(c *recipes.Client, f *faults){
		"lost":              func(*recipes.Client, *faults) {},
		"lost, then closed": func(c *recipes.Client, f *faults) { f.heal(); c.Close(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				var recorded []int64
				c, f := w.process(recipes.Options{Remember: func(ids []int64) { recorded = slices.Clone(ids) }})
				other, _ := w.process(recipes.Options{})
				h := must(c.Mutex("x", opts).Lock(w.ctx))
				if len(recorded) != 0 {
					t.Errorf("the next start would revoke %v", recorded)
				}
				time.Sleep(time.Minute)
				if !h.Valid() || time.Until(h.Deadline()) > 4*time.Second {
					t.Fatalf("valid %v until %v", h.Valid(), h.Deadline())
				}
				f.set(func(f *faults) { f.cut = true })
				<-h.Lost()
				lost := time.Now()
				end(c, f)
				must(other.Mutex("x").Lock(w.ctx))
				if d := time.Since(lost); d < delay || d > delay+5*time.Second {
					t.Errorf("closed for %v after the loss, want %v", d, delay)
				}
			})
		})
	}
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		other, _ := w.process(recipes.Options{})
		m := c.Mutex("x", opts)
		releaseAll(t, must(m.Lock(w.ctx)))
		releaseAll(t, must(other.Mutex("x").TryLock(w.ctx)))
		h := must(m.Lock(w.ctx))
		if err := m.Break(w.ctx, h.Fence()); err != nil {
			t.Fatal(err)
		}
		releaseAll(t, must(other.Mutex("x").TryLock(w.ctx)))
		must(m.Lock(w.ctx))
		c.Close(w.ctx)
		must(other.Mutex("x").TryLock(w.ctx))
		if _, err := other.Mutex("y", recipes.LockOptions{Delay: -1}).Lock(w.ctx); !errors.Is(err, recipes.ErrTTL) {
			t.Error(err)
		}
	})
}

// The delay also applies if the process closes at the moment of the loss, as after a long pause.
func TestDelayClosedAtTheLoss(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		open := 0
		for i := range 30 { // the order at that instant is nondeterministic
			c, f := w.process(recipes.Options{})
			h := must(c.Mutex(fmt.Sprint(i), recipes.LockOptions{TTL: 4 * time.Second, Delay: time.Minute}).Lock(w.ctx))
			f.set(func(f *faults) { f.noRenewals = true })
			time.Sleep(time.Until(h.Deadline()))
			c.Close(w.ctx)
			if len(w.keys(fmt.Sprint(i))) == 0 {
				open++
			}
		}
		if open > 0 {
			t.Errorf("%d of 30 locks were available immediately", open)
		}
	})
}

// The delay also applies if the lease is lost while Close waits for the callback.
func TestDelayLostWhileClosing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		inside, ended := make(chan struct{}), make(chan error)
		go func() {
			ended <- c.Mutex("x", recipes.LockOptions{TTL: 4 * time.Second, Delay: time.Minute}).Do(w.ctx, func(ctx context.Context, _ *recipes.Held) error {
				close(inside)
				<-ctx.Done()
				f.set(func(f *faults) { f.noRenewals = true })
				time.Sleep(10 * time.Second)
				return nil
			})
		}()
		<-inside
		c.Close(w.ctx)
		<-ended
		if len(w.keys("x")) == 0 {
			t.Error("the lock was available immediately")
		}
	})
}
