package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/recipes"
)

func TestAckTx(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		jobs, table := recipes.NewQueue[int](w.any, "jobs"), recipes.NewTable[int](w.any, "t")
		var ref string
		enqueue := func(tx *recipes.Tx) { ref = jobs.EnqueueTx(tx, 1, recipes.ItemOptions{Retain: time.Minute}) }
		w.wantTxErr(transact(w.ctx, w.any, enqueue), nil)
		d := must(jobs.Receive(w.ctx, 1))[0]
		ack := func(v int) error {
			return transact(w.ctx, w.any, func(tx *recipes.Tx) { d.AckTx(tx); table.Put(tx, "k", v) })
		}
		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) { d.AckTx(tx); d.AckTx(tx) }), recipes.ErrOption)
		ctx := d.Context(w.ctx)
		d.SetResult(7)
		d.OnAck(put("also", "1"))
		w.wantTxErr(ack(1), nil)
		<-ctx.Done()
		w.wantTxErr(d.SetResult(8), recipes.ErrOption)
		w.wantTxErr(ack(2), recipes.ErrLost)
		w.wantTxErr(d.Settle(errors.New("does not count")), nil)
		if j := must(jobs.Wait(w.ctx, ref)); string(j.Result) != "7" {
			t.Errorf("outcome: %+v", j)
		}
		w.wantRow("also", "1")
		if cause := context.Cause(ctx); !errors.Is(cause, recipes.ErrReleased) {
			t.Errorf("the delivery's context ends with %v", cause)
		}

		w.wantTxErr(transact(w.ctx, w.any, enqueue), nil)
		d = must(jobs.Receive(w.ctx, 1))[0]
		w.wantTxErr(jobs.Cancel(w.ctx, ref), nil)
		w.wantTxErr(ack(3), recipes.ErrLost)
		d.Settle(nil)

		w.wantTxErr(transact(w.ctx, w.any, enqueue), nil)
		d = must(jobs.Receive(w.ctx, 1))[0]
		for range 2 { // as a repeated request over HTTP does
			w.wantTxErr(errors.Join(d.SetResult(7), d.Settle(nil)), nil)
		}

		w.wantTxErr(transact(w.ctx, w.any, enqueue), nil)
		d = must(jobs.Receive(w.ctx, 1))[0]
		must(w.m.Client().Delete(w.ctx, "/quorate/v1/queue/jobs/q/i/"+ref)) // as if another consumer had finished it
		w.wantTxErr(ack(4), recipes.ErrLost)
		w.wantRow("t/k", "1")
	})
}

// The watch may report the ack before its response arrives. An ack that fails leaves the delivery as it was.
func TestAckTxEndsContext(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c := w.interceptTxns(func(_ *pb.TxnRequest, send func() (*pb.TxnResponse, error)) (*pb.TxnResponse, error) {
			defer time.Sleep(100 * time.Millisecond)
			return send()
		})
		jobs, held := recipes.NewQueue[int](c, "jobs"), must(c.Mutex("m").Lock(w.ctx))
		for _, want := range []error{recipes.ErrReleased, recipes.ErrLost} {
			ref := must(jobs.Enqueue(w.ctx, 1)).Ref
			d := must(jobs.Receive(w.ctx, 1))[0]
			ctx := d.Context(w.ctx)
			if err := transact(ctx, c, d.AckTx, recipes.TxOptions{Guard: held}); want == recipes.ErrReleased {
				w.wantTxErr(err, nil)
			} else {
				w.wantTxErr(err, recipes.ErrLost)
				must(w.m.Client().Delete(w.ctx, "/quorate/v1/queue/jobs/q/i/"+ref))
			}
			<-ctx.Done()
			w.wantTxErr(context.Cause(ctx), want)
			held.Release(w.ctx)
		}
	})
}

// As with Settle, a lost lease matters only if another consumer has taken the item.
func TestAckTxAfterLostLease(t *testing.T) {
	for retaken, want := range map[bool]error{false: nil, true: recipes.ErrLost} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			c, f := w.process(recipes.Options{})
			jobs := recipes.NewQueue[int](c, "jobs")
			must(jobs.Enqueue(w.ctx, 1))
			d := must(jobs.Receive(w.ctx, 1))[0]
			f.set(func(f *faults) { f.cut = true })
			time.Sleep(30 * time.Second)
			if retaken {
				defer must(recipes.NewQueue[int](w.any, "jobs").Receive(w.ctx, 1))[0].Settle(nil)
			}
			f.heal()
			w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { recipes.NewTable[int](c, "t").Put(tx, "k", 1); d.AckTx(tx) }), want)
			w.wantRow("t/k", map[bool]string{false: "1"}[retaken])
		})
	}
}

func TestTxWithoutSpaceCostsNoAttempt(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		jobs, table := recipes.NewQueue[int](c, "jobs", recipes.QueueOptions{MaxAttempts: 1}), recipes.NewTable[int](c, "t")
		ref := must(jobs.Enqueue(w.ctx, 1, recipes.ItemOptions{Retain: time.Hour})).Ref
		calls := 0
		go jobs.Consume(w.ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
			calls++
			f.set(func(f *faults) { f.full = calls < 4 })
			defer f.heal() // the queue's own writes use the reserve
			if err := transact(ctx, c, func(tx *recipes.Tx) { table.Put(tx, "calls", calls); d.AckTx(tx) }); err != nil {
				return fmt.Errorf("count the call: %w", err)
			}
			return nil
		})
		if job, err := jobs.Wait(w.ctx, ref); err != nil || job.Attempt != 1 {
			t.Errorf("got %+v, %v", job, err)
		}
		w.wantRow("t/calls", "4")
	})
}

// A job that deletes rows is done even if its outcome has no space.
func TestAckTxDeletesWithoutSpace(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		jobs := recipes.NewQueue[int](c, "jobs")
		ref := must(jobs.Enqueue(w.ctx, 1, recipes.ItemOptions{Retain: time.Hour})).Ref
		d := must(jobs.Receive(w.ctx, 1))[0]
		must(w.m.Client().Put(w.ctx, "t/k", "1"))
		f.set(func(f *faults) { f.full = true })
		w.wantTxErr(transact(w.ctx, c, func(tx *recipes.Tx) { recipes.NewTable[int](c, "t").Delete(tx, "k"); d.AckTx(tx) }), nil)
		w.wantRow("t/k", "")
		w.wantRow("/quorate/v1/queue/jobs/q/i/"+ref, "")
	})
}

func TestTxJobsAndMessagesInOrder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		jobs, events := recipes.NewQueue[int](w.any, "jobs"), recipes.NewTopic[int](w.any, "events")
		messages := events.Follow(w.ctx)
		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
			jobs.EnqueueTx(tx, -1, recipes.ItemOptions{Delay: time.Hour})
			for i := range 12 {
				jobs.EnqueueTx(tx, i)
				events.PublishTx(tx, i, recipes.PublishOptions{Path: "a/b"})
			}
		}), nil)
		var received, published []int
		for m, err := range messages {
			if err != nil || m.Path != "a/b" {
				t.Fatal(m, err)
			}
			d := must(jobs.Receive(w.ctx, 1))[0]
			must(0, d.Settle(nil))
			received, published = append(received, d.Value), append(published, m.Value)
			if len(published) == 12 {
				break
			}
		}
		if !slices.IsSorted(published) || !slices.Equal(received, published) {
			t.Errorf("jobs %v, messages %v", received, published)
		}
	})
}

// The jobs of a commit share one revision, so their options could decide their order.
func TestTxJobsOfOneKeyStayInOrder(t *testing.T) {
	type options = recipes.ItemOptions
	for _, c := range []struct {
		strict        bool
		first, second options
		err           error
	}{
		{false, options{Key: "k"}, options{Key: "k", Delay: time.Second}, nil},
		{false, options{Key: "k", Delay: time.Minute}, options{Key: "k", Delay: time.Second}, nil},
		{false, options{Key: "k", Priority: 1, Delay: time.Second}, options{Key: "k"}, nil},
		{false, options{Key: "k", Delay: time.Second}, options{Key: "k"}, recipes.ErrOption},
		{false, options{Key: "k"}, options{Key: "k", Priority: 1}, recipes.ErrOption},
		{true, options{}, options{Delay: time.Second}, nil},
		{true, options{Delay: time.Second}, options{}, recipes.ErrOption},
	} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			jobs := recipes.NewQueue[int](w.any, "jobs", recipes.QueueOptions{Strict: c.strict})
			w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
				recipes.NewQueue[int](w.any, "other").EnqueueTx(tx, 0, options{Key: "k", Priority: -1})
				jobs.EnqueueTx(tx, 1, c.first)
				jobs.EnqueueTx(tx, 2, c.second)
			}), c.err)
			for want := 1; c.err == nil && want <= 2; want++ {
				d := must(jobs.Receive(w.ctx, 1))[0]
				if must(0, d.Settle(nil)); d.Value != want {
					t.Errorf("%+v: got job %d, want %d", c, d.Value, want)
				}
			}
		})
	}
}

func TestOnAckInsideTransaction(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		jobs, next := recipes.NewQueue[int](w.any, "jobs"), recipes.NewQueue[int](w.any, "next")
		must(jobs.Enqueue(w.ctx, 1))
		d, runs := must(jobs.Receive(w.ctx, 1))[0], 0
		w.wantTxErr(transact(w.ctx, w.any, func(tx *recipes.Tx) {
			recipes.NewTable[int](w.any, "t").Put(tx, "k", 1)
			if runs++; runs == 1 {
				must(w.m.Client().Put(w.ctx, "t/k", "2"))
			}
			d.OnAck(must(next.Op(2)))
			d.AckTx(tx)
		}), recipes.ErrOption)
		if n := must(next.Len(w.ctx)); n != 0 {
			t.Errorf("%d jobs were enqueued", n)
		}
	})
}

func TestTxOfCancelledJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		jobs := recipes.NewQueue[int](w.any, "jobs")
		ref := must(jobs.Enqueue(w.ctx, 1)).Ref
		d := must(jobs.Receive(w.ctx, 1))[0]
		ctx := d.Context(w.ctx)
		check(t, jobs.Cancel(w.ctx, ref))
		<-ctx.Done()
		_, err := incrementRow(ctx, w.any, "n")
		w.wantTxErr(err, recipes.ErrLost)
	})
}
