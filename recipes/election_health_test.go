package recipes_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// An unhealthy process does not join the wait queue, leaves it, and steps down.
func TestHealth(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		unhealthy := make([]atomic.Bool, 2)
		leads := make(chan string, 1)
		ended := make(chan error, 1)
		ctx, cancel := context.WithCancel(w.ctx)
		ran := make(chan error)
		for i, owner := range []string{"a", "b"} {
			c, _ := w.process(recipes.Options{Owner: owner})
			x := c.Election("x", recipes.ElectionOptions{Priority: 1 - i, Health: func(context.Context) error {
				if unhealthy[i].Load() {
					return errors.New("no power")
				}
				return nil
			}})
			go func() {
				ran <- x.Run(ctx, owner, func(ctx context.Context, l *recipes.Leadership) error {
					leads <- owner
					<-ctx.Done()
					ended <- context.Cause(ctx)
					return ctx.Err()
				})
			}()
			if i == 0 {
				<-leads
			}
		}
		wantCandidates := func(n int) {
			t.Helper()
			time.Sleep(1100 * time.Millisecond)
			if ks := w.candidates("x"); len(ks) != n {
				t.Fatalf("wait queue: %v, want %d", ks, n)
			}
		}
		wantCandidates(2)
		unhealthy[1].Store(true) // it leaves the wait queue
		wantCandidates(1)
		unhealthy[0].Store(true)
		wantCandidates(1) // a single failure does not end the term
		unhealthy[0].Store(false)
		time.Sleep(5 * time.Second)
		unhealthy[1].Store(false)
		wantCandidates(2)
		unhealthy[0].Store(true)
		began := time.Now()
		if why := <-ended; !strings.Contains(why.Error(), "no power") {
			t.Errorf("the context was cancelled with %v", why)
		}
		if who := <-leads; who != "b" {
			t.Errorf("%s leads", who)
		}
		if d := time.Since(began); d < 2*time.Second || d > 3*time.Second+50*time.Millisecond {
			t.Errorf("the leader stepped down after %v", d)
		}
		wantCandidates(1)
		unhealthy[0].Store(false)
		wantCandidates(2)
		cancel()
		<-ended
		<-ran
		<-ran
	})
}

// A hung check counts as failed, and no second one runs concurrently.
func TestHealthCheckThatHangs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		var checks atomic.Int32
		hang := make(chan struct{})
		x := c.Election("x", recipes.ElectionOptions{Health: func(context.Context) error {
			if checks.Add(1) == 1 {
				<-hang
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		_, err := x.Campaign(ctx, "")
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "no response in 2s") || errors.Is(err, recipes.ErrNoQuorum) {
			t.Errorf("Campaign: %v", err)
		}
		if n := checks.Load(); n != 1 {
			t.Errorf("%d concurrent health checks", n)
		}
		close(hang)
		l, err := x.Campaign(w.ctx, "")
		if err != nil {
			t.Fatal(err)
		}
		check(t, l.Resign(w.ctx))
	})
}
