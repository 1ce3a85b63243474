package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A strict queue delivers one item at a time across all consumers. So does each key, without blocking other keys.
func TestQueueKeys(t *testing.T) {
	for name, o := range map[string]recipes.QueueOptions{"strict": {Strict: true}, "key": {}} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			a, _ := w.process(recipes.Options{})
			b, _ := w.process(recipes.Options{})
			qa, qb := recipes.NewQueue[int](a, "a", o), recipes.NewQueue[int](b, "a", o)
			var io recipes.ItemOptions
			if name == "key" {
				io.Key = "k"
			}
			must(qa.EnqueueAll(w.ctx, []int{0, 1, 2, 3, 4, 5}, io))
			if name == "key" {
				must(qa.Enqueue(w.ctx, 100, recipes.ItemOptions{Key: "other"}))
			}
			for i := range 6 {
				ds := must([]*recipes.Queue[int]{qa, qb}[i%2].Receive(w.ctx, 5))
				if name == "key" && i == 0 {
					if len(ds) != 2 || ds[1].Value != 100 {
						t.Fatalf("got %v", valuesOf(ds))
					}
					ds[1].Settle(nil)
				} else if len(ds) != 1 {
					t.Fatalf("got %v", valuesOf(ds))
				}
				ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
				if more, err := qb.Receive(ctx, 5); err == nil {
					t.Errorf("%v came before %d was settled", valuesOf(more), i)
				}
				cancel()
				if ds[0].Value != i {
					t.Errorf("got %d, want %d", ds[0].Value, i)
				}
				if i == 3 { // it stays first during its backoff
					ds[0].Settle(errors.New("failed"))
					ds = must(qa.Receive(w.ctx, 5))
					if ds[0].Value != i {
						t.Errorf("%d overtook the failed %d", ds[0].Value, i)
					}
				}
				if err := ds[0].Settle(nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestQueueDelay(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		late, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		began := time.Now()
		must(q.Enqueue(w.ctx, 2, recipes.ItemOptions{Delay: 10 * time.Minute}))
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{Delay: 5 * time.Minute}))
		if i := must(q.Info(w.ctx)); i.Delayed != 2 {
			t.Errorf("%+v", i)
		}
		time.Sleep(4 * time.Minute)
		for i := 1; i <= 2; i++ {
			ds := must(recipes.NewQueue[int](late, "a").Receive(w.ctx, 2))
			if d := time.Since(began); len(ds) != 1 || ds[0].Value != i ||
				d < time.Duration(i)*5*time.Minute || d > time.Duration(i)*5*time.Minute+2*time.Millisecond {
				t.Errorf("%v after %v", valuesOf(ds), d)
			}
		}
	})
}

func TestQueuePause(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 0))
		if err := errors.Join(q.Pause(w.ctx), q.Pause(w.ctx)); err != nil {
			t.Fatal(err)
		}
		must(q.Enqueue(w.ctx, 1))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if ds, err := q.Receive(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("while paused: %v, %v", valuesOf(ds), err)
		}
		if !must(q.Info(w.ctx)).Paused {
			t.Error("not paused")
		}
		time.AfterFunc(time.Second, func() { q.Resume(w.ctx) })
		if got := valuesOf(collect(w, q, 2)); !slices.Contains(got, 0) || !slices.Contains(got, 1) {
			t.Errorf("got %v", got)
		}
	})
}

func TestQueueWatchSeesDelayExpire(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{Delay: time.Minute}))
		began := time.Now()
		ctx, cancel := context.WithTimeout(w.ctx, time.Hour)
		defer cancel()
		for i, err := range q.Watch(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			if i.Ready == 1 {
				break
			}
		}
		if d := time.Since(began); d < time.Minute || d > 62*time.Second {
			t.Errorf("seen to be ready after %v", d)
		}
	})
}

// Watch reports all changes, and stops only with its context.
func TestQueueWatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		var seen []string
		for i, err := range q.Watch(ctx) {
			if err != nil {
				seen = append(seen, fmt.Sprint(errors.Is(err, context.Canceled)))
				continue
			}
			seen = append(seen, fmt.Sprint(i.Ready, i.Taken, i.Dead, i.Paused))
			switch len(seen) {
			case 1:
				must(q.EnqueueAll(w.ctx, []int{0, 1}))
			case 2:
				f.loseWatches()
				must(q.Receive(w.ctx, 1))
			case 3:
				q.Pause(w.ctx)
			case 4:
				cancel()
			}
		}
		if want := []string{"0 0 0 false", "2 0 0 false", "1 1 0 false", "1 1 0 true", "true"}; !slices.Equal(seen, want) {
			t.Errorf("got %q", seen)
		}
		for range q.Watch(w.ctx) {
			break
		}
	})
}

func TestQueueRemove(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{Owner: "worker 7"})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Bound: 3})
		r := must(q.Enqueue(w.ctx, 0))
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "mine"}))
		d := must(q.Receive(w.ctx, 1))[0]
		var p *problem.Error
		if err := q.Remove(w.ctx, r.ID); !errors.Is(err, recipes.ErrTaken) || !errors.As(err, &p) || !strings.Contains(p.Why, "worker 7") {
			t.Errorf("a taken item: %v", err)
		}
		if err := q.Remove(w.ctx, "mine"); err != nil {
			t.Error(err)
		}
		if err := q.Remove(w.ctx, "mine"); !errors.Is(err, recipes.ErrNoItem) {
			t.Errorf("twice: %v", err)
		}
		if err := d.Settle(nil); err != nil || must(q.Len(w.ctx)) != 0 {
			t.Error(err)
		}
		must(q.EnqueueAll(w.ctx, []int{1, 2, 3})) // the full capacity is available again
	})
}

// A bound is exact, however many enqueue at the same time.
func TestQueueBound(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var wg sync.WaitGroup
		var mu sync.Mutex
		in, full := 0, 0
		o := recipes.QueueOptions{Bound: 20}
		first, _ := w.process(recipes.Options{})
		for range 3 {
			c, _ := w.process(recipes.Options{})
			q := recipes.NewQueue[int](c, "a", o)
			for i := range 10 {
				wg.Go(func() {
					_, err := q.Enqueue(w.ctx, i)
					mu.Lock()
					defer mu.Unlock()
					switch {
					case err == nil:
						in++
					case errors.Is(err, recipes.ErrFull):
						full++
					default:
						t.Error(err)
					}
				})
			}
		}
		wg.Wait()
		q := recipes.NewQueue[int](first, "a", o)
		if in != 20 || full != 10 || must(q.Len(w.ctx)) != 20 {
			t.Errorf("%d in, %d rejected, %d there", in, full, must(q.Len(w.ctx)))
		}
		collect(w, q, 5)
		must(q.EnqueueAll(w.ctx, make([]int, 5)))
		if _, err := q.Enqueue(w.ctx, 0); !errors.Is(err, recipes.ErrFull) {
			t.Error(err)
		}
	})
}

// A process that loses its lease continues with a new one, beside the handlers that still wind down, and never above
// its concurrency.
func TestQueueLeaseLost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: 2 * time.Second})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2}))
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		var mu sync.Mutex
		running, handled := 0, map[int]int{}
		q.Consume(ctx, 2, func(ctx context.Context, d *recipes.Delivery[int]) error {
			mu.Lock()
			running++
			if running > 2 {
				t.Errorf("%d handlers", running)
			}
			first := len(handled) == 0
			handled[d.Value]++
			if len(handled) == 3 {
				cancel()
			}
			mu.Unlock()
			if first {
				f.set(func(f *faults) { f.cut = true })
				time.AfterFunc(5*time.Second, f.heal)
				<-ctx.Done()
				time.Sleep(10 * time.Second)
			}
			mu.Lock()
			defer mu.Unlock()
			running--
			return nil
		})
		if len(handled) != 3 {
			t.Errorf("handled %v", handled)
		}
	})
}

// Names that were used once cost nothing a while later.
func TestQueueTouchedOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		for i := range 100 {
			q := recipes.NewQueue[int](c, fmt.Sprint(i), recipes.QueueOptions{Bound: 1})
			must(q.Enqueue(w.ctx, 0))
			if err := must(q.Receive(w.ctx, 1))[0].Settle(nil); err != nil {
				t.Error(err)
			}
		}
		if f.openWatches() < 100 {
			t.Errorf("inconclusive: %d watches for 100 queues in use", f.openWatches())
		}
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		if ks := keysUnder(t, w.m.Client(), queueKeys); len(ks) != 0 || f.openWatches() != 0 {
			t.Errorf("%d watches, keys %v", f.openWatches(), ks)
		}
	})
}

func TestQueueRefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		new := func(name string, o recipes.QueueOptions) func(recipes.ItemOptions) error {
			return func(io recipes.ItemOptions) error {
				_, err := recipes.NewQueue[int](c, name, o).Enqueue(w.ctx, 0, io)
				return err
			}
		}
		for name, tc := range map[string]struct {
			err, want error
		}{
			"name":     {new("", recipes.QueueOptions{})(recipes.ItemOptions{}), recipes.ErrName},
			"TTL":      {new("a", recipes.QueueOptions{TTL: 1})(recipes.ItemOptions{}), recipes.ErrTTL},
			"back-off": {new("a", recipes.QueueOptions{Backoff: -1})(recipes.ItemOptions{}), recipes.ErrOption},
			"window":   {new("a", recipes.QueueOptions{Window: 1})(recipes.ItemOptions{}), recipes.ErrOption},
			"ID":       {new("a", recipes.QueueOptions{})(recipes.ItemOptions{ID: strings.Repeat("x", 256)}), recipes.ErrOption},
			"strict":   {new("a", recipes.QueueOptions{Strict: true})(recipes.ItemOptions{Priority: 1}), recipes.ErrOption},
		} {
			if p, ok := errors.AsType[*problem.Error](tc.err); !errors.Is(tc.err, tc.want) || !ok || p.What == "" || p.Why == "" || p.Do == "" {
				t.Errorf("%s: %v", name, tc.err)
			}
		}
		q := recipes.NewQueue[int](c, "a")
		if _, err := q.Receive(w.ctx, 0); !errors.Is(err, recipes.ErrOption) {
			t.Error(err)
		}
		if err := q.Consume(w.ctx, 0, nil); !errors.Is(err, recipes.ErrOption) {
			t.Error(err)
		}
		if _, err := recipes.NewQueue[chan int](c, "a").Enqueue(w.ctx, nil); err == nil {
			t.Error("a channel was enqueued")
		}
	})
}

// The last acknowledged Pause or Resume wins, even if an earlier request arrives late.
func TestQueuePauseComesLate(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		for n := range 2 {
			for _, paused := range []bool{false, true} {
				c, f := w.process(recipes.Options{})
				q := recipes.NewQueue[int](c, fmt.Sprint(n, paused))
				first, last := q.Pause, q.Resume
				if paused {
					check(t, q.Pause(w.ctx))
					first, last = q.Resume, q.Pause
				}
				late := make(chan struct{})
				f.set(func(f *faults) { f.late, f.lateAt = late, nth(f.txns+1+n) })
				check(t, first(w.ctx))
				f.set(func(f *faults) { f.late = nil })
				check(t, last(w.ctx))
				close(late)
				synctest.Wait()
				if i := must(q.Info(w.ctx)); i.Paused != paused {
					t.Errorf("request %d came late: paused is %v", n+1, i.Paused)
				}
			}
		}
	})
}
