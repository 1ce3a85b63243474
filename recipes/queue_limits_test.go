package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// gauge records when handlers begin, and how many run at the same time.
type gauge struct {
	mu            sync.Mutex
	began         []time.Time
	running, peak int
	by            map[int]bool // consumers that have had an item
}

func (g *gauge) consume(ctx context.Context, w *world, all *sync.WaitGroup, o recipes.QueueOptions, id int, takes time.Duration) {
	c, _ := w.process(recipes.Options{})
	end, _ := ctx.Deadline()
	all.Go(func() {
		recipes.NewQueue[int](c, "a", o).Consume(ctx, 8, func(ctx context.Context, _ *recipes.Delivery[int]) error {
			if !time.Now().Before(end) {
				return nil // consumers are exiting, so a limit may be exceeded
			}
			g.mu.Lock()
			g.running++
			g.began = append(g.began, time.Now())
			g.peak = max(g.peak, g.running)
			g.by[id] = true
			g.mu.Unlock()
			time.Sleep(takes)
			g.mu.Lock()
			defer g.mu.Unlock()
			g.running--
			return nil
		})
	})
}

// busiest returns the maximum number of handlers that started within any window of length d.
func (g *gauge) busiest(d time.Duration) (peak int) {
	from := 0
	for i, at := range g.began {
		for at.Sub(g.began[from]) >= d {
			from++
		}
		peak = max(peak, i-from+1)
	}
	return peak
}

// The limits apply across all consumers, and are fully used.
func TestShareOfLimits(t *testing.T) {
	for _, tc := range []struct {
		o              recipes.QueueOptions
		takes          time.Duration
		working, begun int // consumers of four that work; items in 6.5 s
	}{
		{recipes.QueueOptions{AtOnce: 6}, time.Second, 4, 42},
		{recipes.QueueOptions{AtOnce: 2}, time.Second, 2, 14},
		{recipes.QueueOptions{PerSecond: 10}, time.Millisecond, 4, 60},
		{recipes.QueueOptions{PerSecond: 10, AtOnce: 3}, 20 * time.Millisecond, 3, 60},
		{recipes.QueueOptions{PerSecond: 2, AtOnce: 8}, 3 * time.Second, 2, 12},
		{recipes.QueueOptions{PerSecond: 0.5}, 0, 1, 3},
	} {
		t.Run(fmt.Sprint(tc.o.PerSecond, " a second, ", tc.o.AtOnce, " at once"), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				ctx, cancel := context.WithTimeout(w.ctx, 6500*time.Millisecond)
				defer cancel()
				g, all := &gauge{by: map[int]bool{}}, &sync.WaitGroup{}
				for id := range 4 {
					g.consume(ctx, w, all, tc.o, id, tc.takes)
				}
				time.Sleep(time.Millisecond)
				must(recipes.NewQueue[int](w.any, "a").EnqueueAll(w.ctx, make([]int, 100)))
				all.Wait()
				if tc.o.AtOnce > 0 && g.peak > tc.o.AtOnce {
					t.Errorf("%d at once", g.peak)
				}
				if n := g.busiest(time.Second); tc.o.PerSecond > 0 && float64(n) > math.Ceil(tc.o.PerSecond) {
					t.Errorf("%d in a second", n)
				}
				if len(g.by) != tc.working || len(g.began) != tc.begun {
					t.Errorf("%d consumers began %d items, want %d and %d", len(g.by), len(g.began), tc.working, tc.begun)
				}
			})
		})
	}
}

// A new consumer waits for the items that an older one started under its larger share. It gets the full limit when the
// older one exits.
func TestLimitsComeAndGo(t *testing.T) {
	for _, o := range []recipes.QueueOptions{{AtOnce: 4}, {PerSecond: 4}} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			must(recipes.NewQueue[int](w.any, "a").EnqueueAll(w.ctx, make([]int, 100)))
			g := &gauge{by: map[int]bool{}}
			first := &sync.WaitGroup{}
			second := &sync.WaitGroup{}
			early, cancel := context.WithTimeout(w.ctx, 5500*time.Millisecond)
			defer cancel()
			late, cancel := context.WithTimeout(w.ctx, 14*time.Second)
			defer cancel()
			g.consume(early, w, first, o, 0, 2*time.Second)
			time.Sleep(1200 * time.Millisecond)
			g.consume(late, w, second, o, 1, 2*time.Second)
			first.Wait()
			g.mu.Lock()
			if (o.AtOnce > 0 && g.peak > 4) || g.busiest(time.Second) > 4 {
				t.Errorf("%+v: %d at once, %d in a second", o, g.peak, g.busiest(time.Second))
			}
			g.began = nil
			g.mu.Unlock()
			second.Wait()
			if g.busiest(time.Second) != 4 {
				t.Errorf("%+v: alone it begins %d in a second", o, g.busiest(time.Second))
			}
		})
	}
}

func TestLimitsOfReceive(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		for _, o := range []recipes.QueueOptions{{AtOnce: 3}, {PerSecond: 3}, {PerSecond: math.Inf(1), AtOnce: 3}} {
			q := recipes.NewQueue[int](w.any, fmt.Sprint(o), o)
			must(q.EnqueueAll(w.ctx, make([]int, 9)))
			if ds := must(q.Receive(w.ctx, 9)); len(ds) != 3 {
				t.Errorf("%+v: received %d", o, len(ds))
			}
		}
		for _, o := range []recipes.QueueOptions{{AtOnce: -1}, {PerSecond: -1}, {PerSecond: math.NaN()}} {
			if _, err := recipes.NewQueue[int](w.any, "a", o).Receive(w.ctx, 1); !errors.Is(err, recipes.ErrOption) {
				t.Errorf("%+v: %v", o, err)
			}
		}
	})
}
