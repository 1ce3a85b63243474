package recipes_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// Each Requeue requeues a dead letter once, even if it dies again before the call returns.
func TestQueueRequeuedOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		var handled atomic.Int64
		go recipes.NewQueue[int](w.any, "a").Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error {
			handled.Add(1)
			return recipes.Reject("never")
		})
		q := recipes.NewQueue[int](c, "a")
		id := must(q.Enqueue(w.ctx, 0)).ID
		time.Sleep(time.Second)
		f.set(func(f *faults) {
			f.lostReply = func(int) bool { // it is not lost, but what the process reads then takes long
				f.noReads = true
				time.AfterFunc(time.Second, f.heal)
				return false
			}
		})
		check(t, q.Requeue(w.ctx, id))
		time.Sleep(time.Second)
		if n := handled.Load(); n != 2 {
			t.Errorf("handled %d times", n)
		}
	})
}

// A delivery's context is cancelled when it is over, and does not leak into a long-lived parent.
func TestDeliveryContextEnds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{0, 1}))
		ds := must(q.Receive(w.ctx, 2))
		settled, removed := ds[0].Context(w.ctx), ds[1].Context(w.ctx)
		check(t, ds[0].Settle(nil))
		synctest.Wait()
		if !errors.Is(context.Cause(settled), recipes.ErrReleased) || removed.Err() != nil {
			t.Errorf("settled: %v, the other: %v", context.Cause(settled), removed.Err())
		}
		g := ds[1].Guard()
		must(w.m.Client().Delete(w.ctx, string(g.KeyBytes()))) // by hand
		synctest.Wait()
		if !errors.Is(context.Cause(removed), recipes.ErrLost) || ds[1].Context(w.ctx).Err() == nil {
			t.Errorf("removed: %v", context.Cause(removed))
		}
	})
}

// IDs and keys may be any bytes, as names may: those of a hash, say.
func TestQueueBinaryIDs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		a, b := "\xff\x00a", "\xfe\x00a"
		q := recipes.NewConditionQueue[int](c, "a", recipes.Condition{IDs: []string{a, b}})
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "x"}))
		check(t, q.Remove(w.ctx, "x"))
		must(q.Enqueue(w.ctx, 1, recipes.ItemOptions{ID: a, Key: a}))
		must(q.Enqueue(w.ctx, 2, recipes.ItemOptions{ID: b, Key: b}))
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		ds, err := q.Receive(ctx, 2) // the second is not behind the first
		if err != nil || len(ds) != 2 || ds[0].ID != a || ds[1].ID != b {
			t.Fatalf("%+v, %v", ds, err)
		}
		check(t, ds[0].Settle(recipes.Reject("no")))
		check(t, q.Drop(w.ctx, a))
		must(q.Enqueue(w.ctx, 3, recipes.ItemOptions{ID: "\xfd"}))
		check(t, q.Remove(w.ctx, "\xfd"))
	})
}

// An item that is done while Peek reads its large value is not shown without one.
func TestPeekWhileDone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewQueue[string](c, "a")
		must(q.Enqueue(w.ctx, strings.Repeat("x", 5000)))
		f.set(func(f *faults) {
			f.stale = func(in *pb.RangeRequest) *pb.RangeResponse {
				if strings.Contains(string(in.Key), "/payload/") {
					must(w.m.Client().Delete(w.ctx, queueKeys, clientv3.WithPrefix()))
				}
				return nil
			}
		})
		if items, err := q.Peek(w.ctx, 1); err != nil || len(items) != 0 {
			t.Errorf("%+v, %v", items, err)
		}
	})
}

// An empty ID, as from an unset variable, must not match the items that were enqueued without one.
func TestQueueEmptyID(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2, 3}))
		for _, d := range must(q.Receive(w.ctx, 2)) {
			check(t, d.Settle(recipes.Reject("bad")))
		}
		for name, change := range map[string]func(context.Context, string) error{"Remove": q.Remove, "Requeue": q.Requeue, "Drop": q.Drop} {
			if err := change(w.ctx, ""); !errors.Is(err, recipes.ErrOption) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if i := must(q.Info(w.ctx)); i.Ready+i.Taken != 2 || i.Dead != 2 {
			t.Errorf("of two items and two dead letters there are %+v", i)
		}
	})
}
