package recipes_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Suspend releases what a process holds as soon as its callbacks have returned, and not before. New calls block until
// Resume.
func TestRest(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: time.Hour})
		other, _ := w.process(recipes.Options{TTL: time.Hour})
		inside := make(chan string)
		var cleanedUp atomic.Bool
		var wg sync.WaitGroup
		defer wg.Wait()
		began := time.Now()
		wg.Go(func() {
			err := c.Mutex("a").Do(w.ctx, func(ctx context.Context, _ *recipes.Held) error {
				inside <- ""
				<-ctx.Done()
				time.Sleep(3 * time.Second) // cleanup
				cleanedUp.Store(true)
				return nil
			})
			if !errors.Is(err, recipes.ErrLost) {
				t.Error(err)
			}
		})
		terms := make(chan time.Duration, 2)
		runCtx, stopRun := context.WithCancel(w.ctx)
		wg.Go(func() {
			c.Election("e").Run(runCtx, "", func(ctx context.Context, _ *recipes.Leadership) error {
				terms <- time.Since(began)
				<-ctx.Done()
				return nil
			})
		})
		<-inside
		<-terms
		wg.Go(func() {
			h := must(other.Mutex("a").Lock(w.ctx))
			if !cleanedUp.Load() {
				t.Error("another one has the lock while a callback runs")
			}
			h.Release(w.ctx)
		})
		if err := c.Suspend(w.ctx); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("it took %v", took)
		}
		short, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if _, err := c.Mutex("b").Lock(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lock after Suspend: %v", err)
		}
		if ks := append(keysUnder(t, w.m.Client(), "/quorate/v1/lock/"), keysUnder(t, w.m.Client(), "/quorate/v1/election/")...); len(ks) != 0 {
			t.Errorf("left behind: %v", ks)
		}
		c.Resume()
		must(c.Mutex("b").Lock(w.ctx))
		<-terms // it leads again
		stopRun()
	})
}

// A lock acquired without a callback may still be in use, so it is left to expire.
func TestRestLeavesWhatMayBeInUse(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{TTL: ttl})
		h := must(c.Mutex("a").Lock(w.ctx))
		began := time.Now()
		if err := c.Suspend(w.ctx); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took < ttl-time.Second || took > 2*ttl {
			t.Errorf("it was free after %v, its TTL is %v", took, ttl)
		}
		if !errors.Is(h.Err(), recipes.ErrLost) {
			t.Errorf("Err() = %v, want ErrLost", h.Err())
		}
	})
}
