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

	"github.com/quorate/quorate/recipes"
)

// batches consumes q in every process and records which items came at which second.
type batches struct {
	mu  sync.Mutex
	got map[time.Duration][]int
}

func (b *batches) consume(w *world, began time.Time, qs ...*recipes.ConditionQueue[int]) (stop func()) {
	b.got = map[time.Duration][]int{}
	ctx, cancel := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	for _, q := range qs {
		wg.Go(func() {
			q.Consume(ctx, 3, func(ctx context.Context, d *recipes.Delivery[int]) error {
				b.mu.Lock()
				defer b.mu.Unlock()
				at := time.Since(began).Truncate(time.Second)
				b.got[at] = append(b.got[at], d.Value)
				slices.Sort(b.got[at])
				return nil
			})
		})
	}
	return func() { cancel(); wg.Wait() }
}

func (b *batches) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return fmt.Sprint(b.got)
}

// conditionQueues opens the same queue in three processes.
func conditionQueues(w *world, when recipes.Condition) (qs []*recipes.ConditionQueue[int]) {
	for range 3 {
		c, _ := w.process(recipes.Options{})
		qs = append(qs, recipes.NewConditionQueue[int](c, "a", when))
	}
	return qs
}

// A size condition releases batches of exactly that size in commit order, however many processes observe it
// concurrently.
func TestConditionSize(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		qs := conditionQueues(w, recipes.Condition{Size: 3})
		began := time.Now()
		var b batches
		defer b.consume(w, began, qs...)()
		for i := range 8 {
			time.Sleep(time.Second)
			must(qs[i%3].Enqueue(w.ctx, i))
		}
		time.Sleep(time.Second)
		if i := must(qs[0].Info(w.ctx)); i.Held != 2 || i.Ready != 0 {
			t.Errorf("%+v", i)
		}
		must(qs[0].EnqueueAll(w.ctx, []int{8, 9, 10, 11, 12})) // with 6 and 7: two batches, one left
		time.Sleep(time.Second)
		if got := b.String(); got != "map[3s:[0 1 2] 6s:[3 4 5] 9s:[6 7 8 9 10 11]]" {
			t.Error(got)
		}
		if n := must(qs[0].Len(w.ctx)); n != 1 {
			t.Errorf("%d are left", n)
		}
	})
}

// An ID condition opens when the last named item arrives, and releases all earlier items.
func TestConditionIDs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		ids := []string{"disk", "net"}
		qs := conditionQueues(w, recipes.Condition{IDs: ids})
		clear(ids) // the caller may reuse the slice
		began := time.Now()
		var b batches
		defer b.consume(w, began, qs...)()
		for i, id := range []string{"net", "other", "net again", "disk", "late"} {
			time.Sleep(time.Second)
			must(qs[1].Enqueue(w.ctx, i, recipes.ItemOptions{ID: id}))
		}
		must(qs[1].EnqueueAll(w.ctx, []int{5}, recipes.ItemOptions{ID: "x"}))
		time.Sleep(time.Minute)
		if got := b.String(); got != "map[4s:[0 1 2 3]]" {
			t.Error(got)
		}
	})
}

// The same IDs open the next generation once their window has expired. Until then they are duplicates, and do not
// count.
func TestConditionIDsAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewConditionQueue[int](c, "a", recipes.Condition{IDs: []string{"a", "b"}}, recipes.QueueOptions{Window: 30 * time.Second})
		began := time.Now()
		var b batches
		defer b.consume(w, began, q)()
		for i := range 3 {
			for _, again := range []bool{false, true} {
				for _, id := range []string{"a", "b"} {
					if r := must(q.Enqueue(w.ctx, i, recipes.ItemOptions{ID: id})); r.Duplicate != again {
						t.Errorf("generation %d: %+v, again: %v", i, r, again)
					}
				}
				synctest.Wait()
			}
			time.Sleep(time.Minute)
		}
		if got := b.String(); got != "map[0s:[0 0] 1m0s:[1 1] 2m0s:[2 2]]" {
			t.Error(got)
		}
	})
}

// A queue with a deadline opens that long after the first item that waits.
func TestConditionAfter(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		qs := conditionQueues(w, recipes.Condition{Size: 100, After: 10 * time.Second})
		began := time.Now()
		must(qs[0].Enqueue(w.ctx, 0)) // no consumer is watching yet
		time.Sleep(4 * time.Second)
		var b batches
		defer b.consume(w, began, qs...)()
		must(qs[1].Enqueue(w.ctx, 1))
		time.Sleep(10 * time.Second)
		must(qs[2].Enqueue(w.ctx, 2))
		time.Sleep(time.Minute)
		if got := b.String(); got != "map[10s:[0 1] 24s:[2]]" {
			t.Error(got)
		}
	})
}

// Open releases only the existing items. With Once the queue stays open.
func TestConditionOpen(t *testing.T) {
	for _, once := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			qs := conditionQueues(w, recipes.Condition{Once: once})
			f := w.lastFaults
			began := time.Now()
			var b batches
			defer b.consume(w, began, qs[:2]...)()
			must(qs[0].EnqueueAll(w.ctx, []int{0, 1}))
			time.Sleep(time.Second)
			f.set(func(f *faults) { f.lostReply = func(n int) bool { return true } })
			time.AfterFunc(time.Second, f.heal)
			if err := qs[2].Open(w.ctx); err != nil {
				t.Error(err)
			}
			synctest.Wait()
			must(qs[0].Enqueue(w.ctx, 2))
			time.Sleep(time.Minute)
			want := "map[1s:[0 1]]"
			if once {
				want = "map[1s:[0 1] 2s:[2]]"
			}
			if got := b.String(); got != want {
				t.Errorf("once %v: %s", once, got)
			}
			if err := qs[2].Open(w.ctx); err != nil {
				t.Error(err)
			}
			synctest.Wait()
			if n := must(qs[0].Len(w.ctx)); n != 0 {
				t.Errorf("%d are left", n)
			}
		})
	}
}

// A failed item does not wait for the condition again, and a plain queue of the same name is separate.
func TestConditionFailure(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewConditionQueue[int](c, "a", recipes.Condition{Size: 2})
		must(recipes.NewQueue[int](c, "a").Enqueue(w.ctx, 7))
		must(q.EnqueueAll(w.ctx, []int{0, 1, 2}))
		ds := must(q.Receive(w.ctx, 9))
		if !slices.Equal(valuesOf(ds), []int{0, 1}) {
			t.Fatalf("got %v", valuesOf(ds))
		}
		ds[0].Settle(errors.New("failed"))
		ds[1].Settle(recipes.Reject("bad"))
		ds = must(q.Receive(w.ctx, 9))
		if !slices.Equal(valuesOf(ds), []int{0}) || ds[0].Attempt != 2 {
			t.Errorf("got %v", valuesOf(ds))
		}
		if err := q.Requeue(w.ctx, must(q.DeadLetters(w.ctx, 1))[0].ID); err != nil { // which makes two again
			t.Error(err)
		}
		ds = must(q.Receive(w.ctx, 9))
		if !slices.Equal(valuesOf(ds), []int{2, 1}) {
			t.Errorf("got %v", valuesOf(ds))
		}
		bad := recipes.NewConditionQueue[int](c, "a", recipes.Condition{Size: -1})
		if err := bad.Open(w.ctx); !errors.Is(err, recipes.ErrOption) {
			t.Error(err)
		}
	})
}

// A cut in a newer format is neither interpreted nor overwritten.
func TestConditionOfNewerBuild(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		qs := conditionQueues(w, recipes.Condition{Size: 1})
		const key, text = "/quorate/v1/cond/a/q/cut", `{"v":2,"generation":7,"revision":99999}`
		must(w.m.Client().Put(w.ctx, key, text))
		var b batches
		defer b.consume(w, time.Now(), qs...)()
		must(qs[0].Enqueue(w.ctx, 0))
		time.Sleep(time.Minute)
		if err := qs[1].Open(w.ctx); err == nil || !strings.Contains(err.Error(), "newer") {
			t.Errorf("Open: %v", err)
		}
		if kv := must(w.m.Client().Get(w.ctx, key)).Kvs[0]; string(kv.Value) != text || b.String() != "map[]" {
			t.Errorf("the cut is %s, delivered was %v", kv.Value, &b)
		}
	})
}

// A queue and a condition queue with the same name are distinct, even within one process.
func TestConditionReceive(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		q := recipes.NewQueue[int](c, "a")
		must(q.EnqueueAll(w.ctx, []int{1, 2}))
		must(q.Receive(w.ctx, 1))
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		if ds, err := recipes.NewConditionQueue[int](c, "a", recipes.Condition{Size: 1}).Receive(ctx, 1); err == nil {
			t.Errorf("got %d from the other queue", ds[0].Value)
		}
	})
}

// A requeued item waits like a new one, also for consumers that start later.
func TestConditionRequeued(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		qs := conditionQueues(w, recipes.Condition{After: time.Minute})
		must(qs[0].Enqueue(w.ctx, 1))
		d := must(qs[0].Receive(w.ctx, 1))[0]
		check(t, d.Settle(recipes.Reject("no")))
		time.Sleep(5 * time.Minute)
		began := time.Now()
		check(t, qs[0].Requeue(w.ctx, d.ID))
		must(qs[1].Receive(w.ctx, 1))
		if took := time.Since(began).Round(time.Second); took != time.Minute {
			t.Errorf("waited for %v", took)
		}
	})
}

// A rejected opening is retried, even if the queue is idle and the consumer that requested it has exited.
func TestConditionOpensLater(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		q := recipes.NewConditionQueue[int](c, "a", recipes.Condition{After: 10 * time.Second})
		for ended := range 3 { // the first or the second consumer, or none
			began := time.Now()
			var b [2]batches
			stop := []func(){b[0].consume(w, began, q), b[1].consume(w, began, q)}
			must(q.Enqueue(w.ctx, ended))
			time.Sleep(5 * time.Second)
			f.set(func(f *faults) { f.full = true })
			time.Sleep(10 * time.Second)
			if ended < 2 {
				stop[ended]()
			}
			time.Sleep(5 * time.Second)
			f.heal()
			time.Sleep(time.Minute)
			if got := b[0].String() + b[1].String(); !strings.Contains(got, fmt.Sprintf("map[20s:[%d]]", ended)) {
				t.Errorf("%d: %s", ended, got)
			}
			stop[0]()
			stop[1]()
		}
	})
}

// A condition with an empty ID, as from splitting "a,b,", is rejected: the queue would never open.
func TestConditionEmptyID(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewConditionQueue[int](w.any, "a", recipes.Condition{IDs: strings.Split("a,b,", ",")})
		if _, err := q.Enqueue(w.ctx, 0); !errors.Is(err, recipes.ErrOption) {
			t.Errorf("a condition with an empty ID: %v", err)
		}
	})
}
