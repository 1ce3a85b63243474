package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

const queueKeys = "/quorate/v1/queue/"

// collect consumes n items, and returns them in delivery order.
func collect[T any](w *world, q *recipes.Queue[T], n int) (got []*recipes.Delivery[T]) {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	err := q.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[T]) error {
		got = append(got, d)
		if len(got) == n {
			cancel()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		w.t.Errorf("after %d of %d items: %v", len(got), n, err)
	}
	return got
}

func valuesOf[T any](ds []*recipes.Delivery[T]) (vs []T) {
	for _, d := range ds {
		vs = append(vs, d.Value)
	}
	return vs
}

// One consumer gets the items by priority, then in the order of their commits,
// those of one transaction in the order of the call.
func TestQueueOrder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		other, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.Enqueue(w.ctx, 10))
		must(recipes.NewQueue[int](other, "a").Enqueue(w.ctx, 11))
		must(q.EnqueueAll(w.ctx, []int{12, 13, 14}))
		must(q.Enqueue(w.ctx, 20, recipes.ItemOptions{Priority: -1}))
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{Priority: 1}))
		must(recipes.NewQueue[int](other, "a").Enqueue(w.ctx, 1, recipes.ItemOptions{Priority: 1}))
		if got, want := valuesOf(collect(w, q, 8)), []int{0, 1, 10, 11, 12, 13, 14, 20}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		if n := must(q.Len(w.ctx)); n != 0 {
			t.Errorf("%d items are left", n)
		}
	})
}

// An oversized item is not retried.
func TestQueueTooLarge(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		_, err := recipes.NewQueue[string](c, "a").Enqueue(w.ctx, strings.Repeat("x", 2<<20))
		if err == nil || strings.Contains(err.Error(), "again") || !strings.Contains(err.Error(), "elsewhere") {
			t.Errorf("an item of 2 MiB: %v", err)
		}
	})
}

// Queues with different names never collide. In etcd's own recipe, "q" consumes the items of "q2".
func TestQueueNames(t *testing.T) {
	names := []string{"q", "q2", "q/i", "q/", "/q", "q%2Fi", "..", "ü"}
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		for _, name := range names {
			must(recipes.NewQueue[string](c, name).Enqueue(w.ctx, name, recipes.ItemOptions{ID: "x/y"}))
		}
		for _, name := range names {
			if got := valuesOf(collect(w, recipes.NewQueue[string](c, name), 1)); !slices.Equal(got, []string{name}) {
				t.Errorf("queue %q had %q", name, got)
			}
		}
		if qs := must(c.Queues(w.ctx)); len(qs) != 0 {
			t.Errorf("queues that are empty: %v", qs)
		}
	})
}

func TestQueuesInOrder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		names := []string{"jobs", "jobs of today", "jobs-old", "mail"}
		var got []string
		for _, name := range names {
			must(recipes.NewQueue[int](c, name).Enqueue(w.ctx, 0))
		}
		for _, q := range must(c.Queues(w.ctx)) {
			got = append(got, q.Name)
		}
		if !slices.Equal(got, names) {
			t.Errorf("%q", got)
		}
	})
}

// The items of a crashed consumer, started or not, are redelivered after the TTL. etcd's own recipe loses them.
func TestQueueCrash(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, f := w.process(recipes.Options{TTL: 2 * time.Second})
		b, _ := w.process(recipes.Options{})
		qa, qb := recipes.NewQueue[int](a, "a"), recipes.NewQueue[int](b, "a")
		must(qa.EnqueueAll(w.ctx, []int{0, 1, 2}))
		ds := must(qa.Receive(w.ctx, 3))
		f.set(func(f *faults) { f.cut = true })
		cut := time.Now()
		got := collect(w, qb, 3)
		if !slices.Equal(valuesOf(got), []int{0, 1, 2}) {
			t.Errorf("got %v", valuesOf(got))
		}
		for i, d := range got {
			if d.Attempt != 2 || d.Fence() <= ds[i].Fence() {
				t.Errorf("%d came as attempt %d with fence %d after %d", d.Value, d.Attempt, d.Fence(), ds[i].Fence())
			}
		}
		if d := time.Since(cut); d > 4*time.Second {
			t.Errorf("it took %v", d)
		}
	})
}

// A request for an item counts even if its response is lost, and the item comes once.
func TestQueueTakeUnanswered(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		for i := range 10 {
			must(q.Enqueue(w.ctx, i))
		}
		f.set(func(f *faults) { f.lostReply = func(n int) bool { return n%2 == 0 } })
		for i, d := range collect(w, q, 10) {
			if d.Value != i || d.Attempt != 1 {
				t.Errorf("item %d was %d, attempt %d", i, d.Value, d.Attempt)
			}
		}
	})
}

// An enqueue whose response is lost reports an unknown outcome. With an ID it is retried, and adds only one item.
func TestQueueEnqueueUnanswered(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		lose := func() {
			first := true
			f.set(func(f *faults) { f.lostReply = func(int) bool { defer func() { first = false }(); return first } })
		}
		lose()
		if _, err := q.Enqueue(w.ctx, 0); !errors.Is(err, recipes.ErrUnknownOutcome) {
			t.Error(err)
		}
		if n := must(q.Len(w.ctx)); n != 1 {
			t.Errorf("%d items", n)
		}
		lose()
		if r, err := q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: "one"}); err != nil || r.Duplicate {
			t.Errorf("%+v, %v", r, err)
		}
		if n := must(q.Len(w.ctx)); n != 2 {
			t.Errorf("%d items", n)
		}
	})
}

// An ID is remembered for its window, whether or not its item is still there.
func TestQueueWindow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{Window: time.Minute})
		o := recipes.ItemOptions{ID: "x"}
		for i := range 10 {
			must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: fmt.Sprint("before ", i)})) // the lease is older than the enqueue
			collect(w, q, 1)
			time.Sleep(14 * time.Second)
			if r := must(q.Enqueue(w.ctx, 0, o)); r.Duplicate || r.ID != "x" {
				t.Fatalf("%+v", r)
			}
			collect(w, q, 1)
			time.Sleep(59 * time.Second)
			if r := must(q.Enqueue(w.ctx, 0, o)); !r.Duplicate {
				t.Fatal("forgotten too early")
			}
			time.Sleep(23 * time.Second)
		}
		rs := must(q.EnqueueAll(w.ctx, []int{1, 2}, recipes.ItemOptions{ID: "y"}))
		if fmt.Sprint(rs) != fmt.Sprintf("[{y/0 false %s} {y/1 false %s}]", rs[0].Ref, rs[1].Ref) {
			t.Error(rs)
		}
	})
}

// What a handler returns decides what becomes of the item.
func TestQueueVerdicts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[string](c, "a", recipes.QueueOptions{MaxAttempts: 3, Backoff: 10 * time.Second})
		for _, v := range []string{"done", "later", "fails", "rejected"} {
			must(q.Enqueue(w.ctx, v, recipes.ItemOptions{ID: v}))
		}
		began := time.Now()
		var history []string
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		q.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[string]) error {
			history = append(history, fmt.Sprintf("%v %s %d", time.Since(began).Round(time.Second), d.Value, d.Attempt))
			switch d.Value {
			case "later":
				if time.Since(began) < time.Minute {
					return recipes.RetryAfter(25 * time.Second)
				}
			case "fails":
				return errors.New("no luck")
			case "rejected":
				return fmt.Errorf("wrapped: %w", recipes.Reject("no good"))
			}
			return nil
		})
		want := []string{"0s done 1", "0s later 1", "0s fails 1", "0s rejected 1", "10s fails 2", "25s later 1", "30s fails 3", "50s later 1", "1m15s later 1"}
		if !slices.Equal(history, want) {
			t.Errorf("got  %q\nwant %q", history, want)
		}
		dead := must(q.DeadLetters(w.ctx, 10))
		if len(dead) != 2 || dead[0].ID != "fails" || dead[0].Why != "no luck" ||
			dead[0].Attempt != 3 || dead[1].ID != "rejected" || dead[1].Why != "wrapped: no good" {
			t.Errorf("dead letters: %+v", dead)
		}
	})
}

// An item that crashes its consumers becomes a dead letter.
func TestQueuePoison(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		o := recipes.QueueOptions{MaxAttempts: 3}
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", o)
		must(q.EnqueueAll(w.ctx, []int{0, 1}, recipes.ItemOptions{Key: "k"}))
		for range 3 {
			p, f := w.process(recipes.Options{TTL: 2 * time.Second})
			if ds := must(recipes.NewQueue[int](p, "a", o).Receive(w.ctx, 2)); len(ds) != 1 || ds[0].Value != 0 {
				t.Fatalf("got %v", valuesOf(ds))
			}
			f.set(func(f *faults) { f.cut = true })
		}
		if got := valuesOf(collect(w, q, 1)); got[0] != 1 {
			t.Errorf("got %v", got)
		}
		if dead := must(q.DeadLetters(w.ctx, 10)); len(dead) != 1 || dead[0].Value != 0 || dead[0].Why == "" {
			t.Errorf("dead letters: %+v", dead)
		}
	})
}

// Dead letters can be requeued with fresh attempts, or dropped.
func TestQueueDeadLetters(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		big := strings.Repeat("x", 5000)
		q := recipes.NewQueue[string](c, "a")
		must(q.EnqueueAll(w.ctx, []string{"a", big, "c"}))
		for _, d := range must(q.Receive(w.ctx, 3)) {
			if err := d.Settle(recipes.Reject("r " + d.Value[:1])); err != nil {
				t.Error(err)
			}
		}
		dead := must(q.DeadLetters(w.ctx, 2))
		if len(dead) != 2 || must(q.Info(w.ctx)).Dead != 3 {
			t.Fatalf("dead letters: %+v", dead)
		}
		for _, it := range must(q.DeadLetters(w.ctx, 9)) {
			do := q.Requeue
			if it.Value == "a" {
				do = q.Drop
			}
			if err := do(w.ctx, it.ID); err != nil {
				t.Error(err)
			}
			if err := do(w.ctx, it.ID); !errors.Is(err, recipes.ErrNoItem) {
				t.Errorf("twice: %v", err)
			}
		}
		got := collect(w, q, 2)
		if vs := valuesOf(got); !slices.Contains(vs, big) || !slices.Contains(vs, "c") || got[0].Attempt != 1 {
			t.Errorf("requeued: %v", got)
		}
		c.Close(w.ctx)
		if ks := keysUnder(t, w.m.Client(), queueKeys); len(ks) != 1 || !strings.Contains(ks[0], "/removed/") { // the marker expires with the window
			t.Errorf("left: %v", ks)
		}
	})
}

// OnAck operations are applied once with the ack, or the item fails. Other items are unaffected.
func TestQueueOnAck(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a", recipes.QueueOptions{MaxAttempts: 1})
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2, 3}))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		q.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[int]) error {
			switch d.Value {
			case 1:
				d.OnAck(put("x", "1"), put("x", "2")) // twice the same key
			case 2:
				d.OnAck(clientv3.OpPut("x", "", clientv3.WithLease(99))) // no such lease
			default:
				d.OnAck(put("count", "")) // all the same key
			}
			return nil
		})
		if r := must(w.m.Client().Get(w.ctx, "count")); len(r.Kvs) != 1 || r.Kvs[0].Version != 2 {
			t.Errorf("count: %v", r.Kvs)
		}
		if dead := must(q.DeadLetters(w.ctx, 9)); len(dead) != 2 || !strings.Contains(dead[0].Why+dead[1].Why, "duplicate key") {
			t.Errorf("dead letters: %+v", dead)
		}
		if len(keysUnder(t, w.m.Client(), "x")) != 0 || must(q.Len(w.ctx)) != 0 {
			t.Error("rejected operations were applied, or an item is left")
		}
	})
}
