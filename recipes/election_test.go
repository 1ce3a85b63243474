package recipes_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// candidates are the keys in an election's wait queue, in the order of keys.
func (w *world) candidates(name string) []string {
	w.t.Helper()
	return keysUnder(w.t, w.m.Client(), "/quorate/v1/election/"+name+"/")
}

// Candidates lead one at a time, in order of arrival. Observers see each leader, each value, and the gaps.
func TestElection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{Owner: "a:1"})
		b, _ := w.process(recipes.Options{Owner: "b:1"})
		ctx, cancel := context.WithCancel(w.ctx)
		seen, done := make(chan recipes.Candidate, 9), make(chan error, 1)
		go func() {
			for l, err := range b.Election("vip").Observe(ctx) {
				if err != nil {
					done <- err
					return
				}
				seen <- l
			}
		}()
		wantObserved := func(fence int64, value string) {
			t.Helper()
			if l := <-seen; l.Fence != fence || l.Value != value {
				t.Errorf("observed %+v, want %q with fence %d", l, value, fence)
			}
		}
		wantObserved(0, "")
		first := must(a.Election("vip").Campaign(w.ctx, "one"))
		wantObserved(first.Fence(), "one")
		if err := first.Proclaim(w.ctx, "uno"); err != nil {
			t.Fatal(err)
		}
		wantObserved(first.Fence(), "uno")
		got := make(chan *recipes.Leadership)
		go func() { got <- must(b.Election("vip").Campaign(w.ctx, "two")) }()
		time.Sleep(time.Second)
		if n := len(w.candidates("vip")); n != 2 || len(seen) != 0 {
			t.Fatalf("%d in the wait queue, %d changes seen", n, len(seen))
		}
		if err := first.Resign(w.ctx); err != nil || first.Valid() {
			t.Fatal(err, first.Valid())
		}
		second := <-got
		if second.Fence() <= first.Fence() {
			t.Errorf("fence %d after %d", second.Fence(), first.Fence())
		}
		wantObserved(second.Fence(), "two")
		if err := first.Proclaim(w.ctx, "late"); !errors.Is(err, recipes.ErrReleased) {
			t.Errorf("Proclaim after Resign: %v", err)
		}
		if err := second.Resign(w.ctx); err != nil {
			t.Fatal(err)
		}
		wantObserved(0, "")
		if ks := w.candidates("vip"); len(ks) != 0 {
			t.Errorf("left in the wait queue: %v", ks)
		}
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("Observe ended with %v", err)
		}
	})
}

// A process reads its own writes even while its watch lags: a leader never observes no leader, or a value that it has
// replaced.
func TestOwnWritesAreSeen(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{Owner: "c"})
		f.set(func(f *faults) { f.lag = 100 * time.Millisecond })
		x := c.Election("x")
		wantObserved := func(fence int64, value string) {
			t.Helper()
			for l, err := range x.Observe(w.ctx) {
				if err != nil || l.Fence != fence || l.Value != value {
					t.Errorf("observed %+v, %v, want %q with fence %d", l, err, value, fence)
				}
				break
			}
		}
		l := must(x.Campaign(w.ctx, "one"))
		wantObserved(l.Fence(), "one")
		check(t, l.Proclaim(w.ctx, "two"))
		wantObserved(l.Fence(), "two")
		check(t, l.Resign(w.ctx))
		wantObserved(0, "")
	})
}
