package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// enqueueAfter enqueues an item whose ID is its value, and returns its Ref.
func enqueueAfter(w *world, q *recipes.Queue[string], id string, after ...string) string {
	return must(q.Enqueue(w.ctx, id, recipes.ItemOptions{ID: id, After: after})).Ref
}

// handledWithin consumes for d in a process of its own, and returns the items in their order. It
// rejects those in bad.
func handledWithin(w *world, name string, d time.Duration, bad ...string) (got []string) {
	c, _ := w.process(recipes.Options{})
	ctx, cancel := context.WithTimeout(w.ctx, d)
	defer cancel()
	recipes.NewQueue[string](c, name).Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[string]) error {
		if d.Why != "" || d.Attempt != 1 {
			w.t.Errorf("%s comes with attempt %d, because %q", d.Value, d.Attempt, d.Why)
		}
		got = append(got, d.Value)
		if slices.Contains(bad, d.Value) {
			return recipes.Reject("on purpose")
		}
		return nil
	})
	return got
}

func wantItems(t *testing.T, when string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", when, got, want)
	}
}

// With a random dependency graph, crashing consumers, faults and one dead letter, no item starts before its
// dependencies are done. All finish soon after the dead letter is requeued.
func TestAfter(t *testing.T) {
	const items, bad = 60, 10
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		rng, ctx := v.Rand(), v.Self().Context()
		q := recipes.NewQueue[int](v.Process("producer"), "a")
		needs, refs := make([][]int, items), make([]string, items)
		for i := range items {
			var after []string
			for range min(i, rng.IntN(4)) {
				needs[i] = append(needs[i], rng.IntN(i))
			}
			if i == items-1 {
				needs[i] = append(needs[i], bad)
			}
			for _, j := range needs[i] {
				after = append(after, refs[j])
			}
			refs[i] = must(q.Enqueue(ctx, i, recipes.ItemOptions{After: after, Priority: rng.IntN(3)})).Ref
		}
		var mu sync.Mutex
		done, fixed := map[int]bool{}, false
		handle := func(_ context.Context, d *recipes.Delivery[int]) error {
			mu.Lock()
			for _, j := range needs[d.Value] {
				if !done[j] {
					t.Errorf("%d began before %d was done", d.Value, j)
				}
			}
			dies := d.Value == bad && !fixed
			mu.Unlock()
			if dies {
				return recipes.Reject("on purpose")
			}
			time.Sleep(time.Duration(d.Value%7) * 50 * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			done[d.Value] = true
			return nil
		}
		var consuming sync.WaitGroup
		start := func(n int) *nodetest.Process {
			p := v.Process(fmt.Sprint("consumer", n), recipes.Options{TTL: 3 * time.Second})
			consuming.Go(func() {
				recipes.NewQueue[int](p, "a", recipes.QueueOptions{MaxAttempts: -1}).Consume(p.Context(), 3, handle)
			})
			return p
		}
		until := func(d time.Duration, ok func(recipes.QueueInfo) bool) {
			t.Helper()
			for end := time.Now().Add(d); !ok(must(q.Info(ctx))); time.Sleep(500 * time.Millisecond) {
				if time.Now().After(end) {
					t.Fatalf("after %v: %+v", d, must(q.Info(ctx)))
				}
			}
		}
		v.Faults()
		all := []*nodetest.Process{start(0), start(1), start(2)}
		for n := range 5 {
			time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
			i := rng.IntN(len(all))
			all[i].Crash()
			all[i] = start(3 + n)
		}
		v.Heal()
		until(2*time.Minute, func(i recipes.QueueInfo) bool { return i.Ready+i.Taken+i.Delayed == 0 && i.Dead == 1 && i.Waiting > 0 })
		time.Sleep(35 * time.Second) // the backoff is long by now
		mu.Lock()
		fixed = true
		mu.Unlock()
		must(0, q.Requeue(ctx, refs[bad]))
		until(15*time.Second, func(i recipes.QueueInfo) bool { return i.Ready+i.Taken+i.Delayed+i.Waiting+i.Dead == 0 })
		for _, p := range all {
			p.Crash()
		}
		consuming.Wait()
		if len(done) != items {
			t.Errorf("%d of %d are done", len(done), items)
		}
	})
}

// Priorities count among the items that can begin, a delay lasts, and Peek and Info agree.
func TestAfterOrder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		low := must(q.Enqueue(w.ctx, "low", recipes.ItemOptions{Priority: -1})).Ref
		must(q.Enqueue(w.ctx, "high", recipes.ItemOptions{Priority: 9, After: []string{low, low}}))
		must(q.Enqueue(w.ctx, "late", recipes.ItemOptions{Delay: 5 * time.Second, After: []string{low}}))
		must(q.EnqueueAll(w.ctx, slices.Repeat([]string{"usual"}, 3)))
		if i := must(q.Info(w.ctx)); i.Ready != 4 || i.Waiting != 2 || i.Delayed != 0 || i.WaitsFor != nil {
			t.Errorf("%+v", i)
		}
		if items := must(q.Peek(w.ctx, 1)); items[0].Value != "usual" {
			t.Errorf("the next is %+v", items)
		}
		wantItems(t, "at once", handledWithin(w, "a", 4*time.Second), "usual", "usual", "usual", "low", "high")
		must(q.Enqueue(w.ctx, "afterwards", recipes.ItemOptions{After: []string{low}}))
		wantItems(t, "later", handledWithin(w, "a", 2*time.Second), "afterwards", "late")
	})
}

// A dead letter blocks its dependents. They start as soon as it is done, even in a process that missed that event.
func TestAfterDead(t *testing.T) {
	for _, fix := range []string{"requeue", "waive"} {
		t.Run(fix, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				q := recipes.NewQueue[string](w.any, "a", recipes.QueueOptions{Bound: 4})
				enqueueAfter(w, q, "build")
				enqueueAfter(w, q, "test", "build")
				enqueueAfter(w, q, "ship", "test")
				enqueueAfter(w, q, "other")
				wantItems(t, "with a failure", handledWithin(w, "a", 12*time.Second, "build"), "build", "other")
				watched := func() (i recipes.QueueInfo) {
					for i = range q.Watch(w.ctx) {
						break
					}
					return i
				}
				for _, i := range []recipes.QueueInfo{must(q.Info(w.ctx)), watched(), must(w.any.Queues(w.ctx))[0]} {
					if i.Waiting != 2 || i.Ready+i.Delayed != 0 || i.Dead != 1 || !slices.Equal(i.WaitsFor, []string{"build"}) || !i.Oldest.IsZero() {
						t.Errorf("%+v", i)
					}
				}
				test := must(w.m.Client().Get(w.ctx, queueKeys+"a/q/i/", clientv3.WithPrefix())).Kvs[0]
				if test.Version != 3 || !strings.Contains(string(test.Value), `"delay":20000`) {
					t.Errorf("after two backoffs it was written %d times: %s", test.Version, test.Value)
				}
				if fix == "waive" {
					must(0, q.Waive(w.ctx, "build"))
				} else {
					must(0, q.Requeue(w.ctx, "build"))
					ctx, cancel := context.WithCancel(w.ctx)
					q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[string]) error { cancel(); return nil })
				}
				wantItems(t, "after the cure", handledWithin(w, "a", time.Second), "test", "ship")
				wantItems(t, "left", append(keysUnder(t, w.m.Client(), queueKeys+"a/dead/"), keysUnder(t, w.m.Client(), queueKeys+"a/slot/")...))
				if err := q.Waive(w.ctx, "build"); !errors.Is(err, recipes.ErrNoItem) {
					t.Errorf("waived again: %v", err)
				}
			})
		})
	}
}

// A consumer whose cache is behind does not know that a dead letter is back in the queue.
func TestAfterStaleCache(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		build := enqueueAfter(w, q, "build")
		handledWithin(w, "a", time.Second, "build")
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.lag = 3 * time.Second })
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		time.AfterFunc(15*time.Second, func() { // the consumer has its cache by then
			// With a delay, Requeue does not recreate the key, which alone would prevent the delivery.
			must(q.Enqueue(w.ctx, "test", recipes.ItemOptions{After: []string{build}, Delay: time.Millisecond}))
			time.Sleep(time.Second)
			must(0, q.Requeue(w.ctx, "build"))
		})
		var got []string
		recipes.NewQueue[string](c, "a").Consume(ctx, 2, func(_ context.Context, d *recipes.Delivery[string]) error {
			got = append(got, d.Value)
			return nil
		})
		wantItems(t, "handled", got, "build", "test")
	})
}

// Remove and Drop also remove all dependents. None of them starts, however few of the transactions succeed.
func TestRemoveDependents(t *testing.T) {
	for _, verb := range []string{"remove", "drop"} {
		t.Run(verb, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				q := recipes.NewQueue[string](w.any, "a", recipes.QueueOptions{Bound: 100})
				c, f := w.process(recipes.Options{})
				cancelAll := recipes.NewQueue[string](c, "a").Remove
				if verb == "drop" {
					enqueueAfter(w, q, "root")
					handledWithin(w, "a", time.Second, "root")
					cancelAll = recipes.NewQueue[string](c, "a").Drop
				} else {
					must(q.Enqueue(w.ctx, "root", recipes.ItemOptions{ID: "root", Delay: time.Hour}))
				}
				after := []string{"root"}
				for range 50 { // a chain, in which each item also waits for the one before the last
					ref := must(q.Enqueue(w.ctx, strings.Repeat("large", 300), recipes.ItemOptions{After: after})).Ref
					after = []string{after[len(after)-1], ref}
				}
				ctx, cancel := context.WithCancel(w.ctx)
				f.set(func(f *faults) {
					f.hang = func(int) bool { return must(q.Len(w.ctx)) < 50 }
				})
				time.AfterFunc(time.Second, cancel)
				if err := cancelAll(ctx, "root"); err == nil {
					t.Fatal("it ended although only one transaction got through")
				}
				if n := must(q.Len(w.ctx)); n < 10 || n > 11 {
					t.Errorf("%d items are left half way", n)
				}
				enqueueAfter(w, q, "other")
				wantItems(t, "half way", handledWithin(w, "a", time.Second), "other")
				f.heal()
				must(0, cancelAll(w.ctx, "root"))
				left := slices.DeleteFunc(keysUnder(t, w.m.Client(), queueKeys), func(key string) bool {
					return strings.Contains(key, "/id/") || strings.Contains(key, "/removed/") // these expire with the window
				})
				wantItems(t, "left", left)
			})
		})
	}
}

// If a consumer takes an item while it is being removed, the items that wait for it stay.
func TestRemoveTakenMeanwhile(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		enqueueAfter(w, q, "root")
		must(q.EnqueueAll(w.ctx, make([]string, 45), recipes.ItemOptions{After: []string{"root"}}))
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.hang = func(int) bool { return true } })
		time.AfterFunc(time.Second, func() {
			must(q.Receive(w.ctx, 1))
			f.heal()
		})
		if err := recipes.NewQueue[string](c, "a").Remove(w.ctx, "root"); !errors.Is(err, recipes.ErrTaken) || must(q.Len(w.ctx)) != 46 {
			t.Errorf("%d items are left: %v", must(q.Len(w.ctx)), err)
		}
	})
}

// The widest dependent items fit into etcd's transactions, however many a consumer asks for.
func TestAfterMany(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		var refs []string
		for _, r := range must(q.EnqueueAll(w.ctx, make([]int, 50))) {
			refs = append(refs, r.Ref)
		}
		must(q.EnqueueAll(w.ctx, make([]int, 130), recipes.ItemOptions{After: refs}))
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		for n := 0; n < 180; {
			for _, d := range must(q.Receive(ctx, 1000)) {
				must(0, d.Settle(nil))
				n++
			}
		}
	})
}

func TestAfterNames(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a", recipes.QueueOptions{Window: 2 * time.Second})
		enqueueAfter(w, q, "done")
		enqueueAfter(w, q, "dead")
		handledWithin(w, "a", time.Second, "dead")
		enqueueAfter(w, q, "follows done", "done")
		wantItems(t, "within the window", handledWithin(w, "a", time.Second), "follows done")
		old := must(q.Enqueue(w.ctx, "old", recipes.ItemOptions{ID: "old / ü", Delay: time.Hour}))
		if again := must(q.Enqueue(w.ctx, "old", recipes.ItemOptions{ID: old.ID})); again.Ref != old.Ref || !again.Duplicate {
			t.Errorf("a duplicate of %+v is %+v", old, again)
		}
		time.Sleep(6 * time.Second)
		// An item that came from another queue may have the Ref there as its ID.
		foreign := must(recipes.NewQueue[string](w.any, "b").Enqueue(w.ctx, "")).Ref
		must(q.Enqueue(w.ctx, "", recipes.ItemOptions{ID: foreign, Delay: time.Hour}))
		for _, name := range []string{foreign, old.ID, "dead"} {
			must(q.Enqueue(w.ctx, "follows "+name, recipes.ItemOptions{After: []string{name}}))
		}
		wantItems(t, "too early", handledWithin(w, "a", time.Second))

		before := must(q.Len(w.ctx))
		for wantText, o := range map[string]recipes.ItemOptions{
			`unknown item "done"`: {After: []string{"done"}},
			`unknown item " m0`:   {After: []string{" " + old.Ref}},
			`unknown item "m0`:    {After: []string{old.Ref[:len(old.Ref)-1]}},
			`unknown item "xxx`:   {After: []string{strings.Repeat("x", 3<<20)}},
			"an empty ID":         {After: []string{old.Ref, ""}},
			"51 others":           {After: slices.Repeat([]string{old.Ref}, 51)},
			"with a key":          {After: []string{old.Ref}, Key: "k"},
		} {
			if _, err := q.Enqueue(w.ctx, "", o); !errors.Is(err, recipes.ErrOption) || !strings.Contains(err.Error(), wantText) {
				t.Errorf("%s: %v", wantText, err)
			}
		}
		strict := recipes.NewQueue[string](w.any, "a", recipes.QueueOptions{Strict: true})
		if _, err := strict.Enqueue(w.ctx, "", recipes.ItemOptions{After: []string{old.Ref}}); !errors.Is(err, recipes.ErrOption) ||
			must(q.Len(w.ctx)) != before {
			t.Errorf("in a strict queue: %v", err)
		}
	})
}

// Older builds take only items whose state has version 1. A dependent item has that version once it has been taken, and
// not before.
func TestAfterOlderBuilds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		enqueueAfter(w, q, "build")
		key := queueKeys + "a/q/i/" + enqueueAfter(w, q, "test", "build")
		has := func(when, version string) {
			t.Helper()
			if v := must(w.m.Client().Get(w.ctx, key)).Kvs[0].Value; !strings.HasPrefix(string(v), `{"v":`+version) {
				t.Errorf("%s: %s", when, v)
			}
		}
		has("enqueued", "2")
		handledWithin(w, "a", time.Second, "build")
		has("resting", "2")
		must(0, q.Waive(w.ctx, "build"))
		has("woken", "2")
		must(q.Receive(w.ctx, 1))
		has("taken", "1")
	})
}
