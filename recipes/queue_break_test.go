package recipes_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// A broken delivery loses its context, guard and ack. Its item is redelivered once the handler returns or its deadline
// passes, and before the next item of its key. A time limit does the same.
func TestQueueBreak(t *testing.T) {
	for name, c := range map[string]struct {
		limit, hangs time.Duration // hangs is how long the handler continues after its context has been cancelled
		lostAnswer   bool
	}{
		"lets go": {hangs: 2 * time.Second}, "hangs": {hangs: time.Minute}, "lost answer": {hangs: 2 * time.Second, lostAnswer: true},
		"time limit": {limit: 20 * time.Second, hangs: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				q := recipes.NewQueue[int](w.any, "a")
				for _, o := range []recipes.ItemOptions{{ID: "hung", Key: "k"}, {ID: "same key", Key: "k"}, {ID: "follower", After: []string{"hung"}}} {
					must(q.Enqueue(w.ctx, 0, o))
				}
				holder, f := w.process(recipes.Options{Owner: "holder"})
				ctx, cancel := context.WithCancel(w.ctx)
				var all sync.WaitGroup
				defer all.Wait()
				defer cancel()
				var mu sync.Mutex
				var order []string
				var again, free time.Time // the actual and the earliest allowed time of redelivery
				first := make(chan *recipes.Delivery[int], 1)
				all.Go(func() {
					limited := recipes.NewQueue[int](holder, "a", recipes.QueueOptions{TimeLimit: c.limit})
					limited.Consume(ctx, 2, func(ctx context.Context, d *recipes.Delivery[int]) error {
						if d.ID != "hung" || d.Attempt > 1 {
							mu.Lock()
							defer mu.Unlock()
							order = append(order, d.ID)
							if d.ID == "hung" {
								again = time.Now()
							}
							return ctx.Err()
						}
						first <- d
						for ctx.Err() == nil {
							d.Deadline()
							time.Sleep(100 * time.Millisecond)
						}
						if !errors.Is(context.Cause(ctx), recipes.ErrLost) || d.Valid() {
							t.Errorf("the context was cancelled with %v", context.Cause(ctx))
						}
						ends := time.Now().Add(c.hangs)
						time.Sleep(c.hangs)
						mu.Lock()
						defer mu.Unlock()
						free = slices.MinFunc([]time.Time{ends, d.Deadline()}, time.Time.Compare)
						d.OnAck(put("acked", ""))
						return nil
					})
				})
				d, began := <-first, time.Now()
				time.Sleep(15 * time.Second)
				handlerCtx := must(q.Info(w.ctx)).Working
				if len(handlerCtx) != 1 {
					t.Fatalf("taken: %+v", handlerCtx)
				}
				if it := handlerCtx[0]; it.ID != "hung" || it.Owner != "holder" || it.Attempt != 1 || it.Fence != d.Fence() || it.Key != "k" ||
					began.Sub(it.Since).Abs() > time.Second || !slices.Equal(it.Followers, []string{"follower"}) {
					t.Errorf("taken: %+v", it)
				}
				if err := q.Break(w.ctx, "hung", d.Fence()+1); !errors.Is(err, recipes.ErrNoItem) || !d.Valid() {
					t.Errorf("with another fence: %v", err)
				}
				f.set(func(f *faults) {
					next := f.txns + 1
					f.lostReply = func(n int) bool { return c.lostAnswer && n == next }
				})
				if c.limit > 0 {
					time.Sleep(5500 * time.Millisecond)
				} else if err := q.Break(w.ctx, "hung", d.Fence()); err != nil {
					t.Fatal(err)
				}
				broken := time.Now()
				if must(w.any.Etcd().Txn(w.ctx).If(d.Guard()).Commit()).Succeeded || !must(q.Info(w.ctx)).Working[0].Broken {
					t.Error("the guard still holds")
				}
				time.Sleep(70 * time.Second)
				mu.Lock()
				defer mu.Unlock()
				if len(order) != 3 || order[0] != "hung" || again.Before(free) || again.Sub(broken) > min(c.hangs+2*time.Second, 11*time.Second) {
					t.Errorf("then came %q, %v after the break; it was free after %v", order, again.Sub(broken), free.Sub(broken))
				}
				if n := must(q.Len(w.ctx)); n != 0 || len(keysUnder(t, w.m.Client(), "acked"))+len(keysUnder(t, w.m.Client(), queueKeys+"q/b/")) > 0 {
					t.Errorf("%d items are left, or the broken ack counted", n)
				}
			})
		})
	}
}

// A received item that always exceeds its time limit becomes a dead letter.
func TestQueueTimeLimitOfReceive(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{TimeLimit: time.Second, MaxAttempts: 2})
		must(q.Enqueue(w.ctx, 0))
		for range 2 {
			d := must(q.Receive(w.ctx, 1))[0]
			<-d.Context(w.ctx).Done()
			if err := d.Settle(nil); !errors.Is(err, recipes.ErrLost) {
				t.Errorf("a late result: %v", err)
			}
		}
		time.Sleep(time.Second)
		if dead := must(q.DeadLetters(w.ctx, 9)); len(dead) != 1 || dead[0].Why != "lost: the handler has exceeded its time limit" {
			t.Errorf("dead: %+v", dead)
		}
	})
}
