package recipes_test

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Only one of many idle consumers requests an item. In etcd's own recipe all do.
func TestQueueNoHerd(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var all []*faults
		got := make(chan int, 100)
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		for range 8 {
			c, f := w.process(recipes.Options{})
			all = append(all, f)
			go recipes.NewQueue[int](c, "a").Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[int]) error {
				got <- d.Value
				return nil
			})
		}
		c, _ := w.process(recipes.Options{})
		time.Sleep(time.Second)
		count := func() (n int) {
			for _, f := range all {
				f.set(func(f *faults) { n += f.txns })
			}
			return n
		}
		before := count()
		for i := range 50 {
			began := time.Now()
			must(recipes.NewQueue[int](c, "a").Enqueue(w.ctx, i))
			<-got
			if d := time.Since(began); d > 0 {
				t.Errorf("an idle consumer was left to wait for %v", d)
			}
			synctest.Wait()
		}
		if n := count() - before; n != 2*50 { // a take and a settle
			t.Errorf("%d transactions for 50 items", n)
		}
		cancel()
		synctest.Wait()
	})
}

// A consumer with a stale cache cannot take an item that another holds.
func TestQueueStaleCache(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		var mu sync.Mutex
		var got []int
		var wg sync.WaitGroup
		for i := range 2 {
			c, f := w.process(recipes.Options{})
			wg.Go(func() {
				recipes.NewQueue[int](c, "a").Consume(ctx, 50, func(ctx context.Context, d *recipes.Delivery[int]) error {
					mu.Lock()
					got = append(got, d.Value)
					mu.Unlock()
					<-ctx.Done()
					return nil
				})
			})
			if i == 0 {
				continue
			}
			time.AfterFunc(5*time.Second, func() { // this one knows the items, and will not see them taken
				f.set(func(f *faults) { f.noReads = true })
				f.loseWatches()
			})
			time.AfterFunc(11*time.Second, f.heal)
		}
		c, _ := w.process(recipes.Options{})
		want := make([]int, 50)
		for i := range want {
			want[i] = i
		}
		must(recipes.NewQueue[int](c, "a").EnqueueAll(w.ctx, want, recipes.ItemOptions{Delay: 10 * time.Second}))
		time.Sleep(30 * time.Second)
		cancel()
		wg.Wait()
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("delivered: %v", got)
		}
	})
}

// An item that another consumer takes between this one's choice and its request stays with the other. A hanging opening
// of the queue widens that window.
func TestQueueTakenAfterTheChoice(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{})
		b, _ := w.process(recipes.Options{})
		when := recipes.Condition{Size: 1}
		qa, qb := recipes.NewConditionQueue[int](a, "a", when), recipes.NewConditionQueue[int](b, "a", when)
		must(qb.EnqueueAll(w.ctx, []int{0, 1, 2, 3, 4}))
		check(t, qb.Open(w.ctx))
		must(qb.Enqueue(w.ctx, 5))

		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		f.set(func(f *faults) { f.hang = nth(2) }) // the first makes it a consumer
		go func() {
			if ds, err := qa.Receive(ctx, 6); err == nil {
				t.Errorf("%d items were taken from their holder", len(ds))
			}
		}()
		time.Sleep(time.Second)
		var ds []*recipes.Delivery[int]
		for len(ds) < 6 {
			ds = append(ds, must(qb.Receive(w.ctx, 6))...)
		}
		f.heal()
		time.Sleep(time.Second)
		for _, d := range ds {
			if err := d.Settle(nil); err != nil {
				t.Errorf("%d: %v", d.Value, err)
			}
		}
		cancel()
		synctest.Wait()
	})
}

func TestQueueStealsFromBusyConsumer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		a, _ := w.process(recipes.Options{})
		b, _ := w.process(recipes.Options{})
		busy := make(chan struct{})
		go recipes.NewQueue[int](a, "a").Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
			close(busy)
			<-ctx.Done()
			return nil
		})
		must(recipes.NewQueue[int](b, "a").Enqueue(w.ctx, -1))
		<-busy
		got := make(chan int, 1)
		go recipes.NewQueue[int](b, "a").Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
			got <- d.Value
			return nil
		})
		time.Sleep(time.Second)
		for i := range 20 {
			began := time.Now()
			must(recipes.NewQueue[int](b, "a").Enqueue(w.ctx, i))
			<-got
			if d := time.Since(began); d > 20*time.Millisecond {
				t.Errorf("item %d waited for %v", i, d)
			}
		}
		cancel()
		synctest.Wait()
	})
}

// Several callers may each want all that there is.
func TestQueueReceiveAll(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		got := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := q.Receive(ctx, math.MaxInt)
				got <- err
			}()
		}
		time.Sleep(time.Second)
		for range 2 {
			must(q.Enqueue(w.ctx, 1))
			check(t, <-got)
		}
	})
}
