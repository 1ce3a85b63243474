package recipes_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/recipes"
)

var retained = recipes.ItemOptions{Retain: time.Minute}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func (w *world) wantState(q *recipes.Queue[int], ref string, want recipes.JobState) recipes.JobInfo {
	w.t.Helper()
	job := must(q.Lookup(w.ctx, ref))
	if job.State != want {
		w.t.Fatalf("got %+v, want %s", job, want)
	}
	return job
}

// startCall runs call until it blocks.
func startCall(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	time.Sleep(200 * time.Millisecond)
	return result
}

func (w *world) startWait(q *recipes.Queue[int], ref string) <-chan error {
	return startCall(func() error {
		_, err := q.Wait(w.ctx, ref)
		return err
	})
}

// queueProcess returns the queue "a" in a new process.
func (w *world) queueProcess(owner string) (*recipes.Queue[int], *faults) {
	c, f := w.process(recipes.Options{Owner: owner})
	return recipes.NewQueue[int](c, "a"), f
}

func TestJobLifecycle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, f := w.queueProcess("producer")
		worker, _ := w.queueProcess("worker")
		ref := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "first", Delay: time.Second, Retain: 20 * time.Second})).Ref
		dependent := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{After: []string{ref}})).Ref
		w.wantState(q, "first", recipes.JobDelayed)
		waiting := w.startWait(q, ref)
		d := must(worker.Receive(w.ctx, 1))[0]
		if job := w.wantState(q, ref, recipes.JobRunning); job.Owner != "worker" || job.Attempt != 1 {
			t.Errorf("%+v", job)
		}
		wantError(t, d.Settle(recipes.Reject("no paper")), nil)
		wantError(t, <-waiting, recipes.ErrDead)
		wantError(t, q.Cancel(w.ctx, ref), recipes.ErrDead)
		if job := w.wantState(q, ref, recipes.JobDead); job.Why != "no paper" {
			t.Errorf("%+v", job)
		}
		w.wantState(q, dependent, recipes.JobBlocked)

		wantError(t, q.Requeue(w.ctx, ref), nil)
		w.wantState(q, ref, recipes.JobReady)
		waiting = w.startWait(q, ref)
		d = must(worker.Receive(w.ctx, 1))[0]
		wantError(t, d.SetResult(strings.Repeat("x", recipes.MaxResultSize)), recipes.ErrValue)
		wantError(t, d.SetResult(42), nil)
		f.loseWatches()
		wantError(t, d.Settle(nil), nil)
		wantError(t, <-waiting, nil)
		wantError(t, q.Cancel(w.ctx, ref), recipes.ErrFinished)
		stored := must(w.any.Etcd().Get(w.ctx, queueKeys+"a/outcome/"+ref)).Kvs[0].Value
		if string(stored) != `{"v":1,"state":"done","attempt":1,"id":"first","indexed":true}`+"\n42" {
			t.Errorf("the stored format has changed: %q", stored)
		}
		time.Sleep(19 * time.Second)
		var result int
		wantError(t, must(q.Wait(w.ctx, ref)).DecodeResult(&result), nil)
		if result != 42 || f.openWatches() > 0 {
			t.Errorf("result %d, with %d watches left", result, f.openWatches())
		}
		time.Sleep(12 * time.Second)
		w.wantState(q, ref, recipes.JobNotFound)
		wantError(t, q.Cancel(w.ctx, ref), recipes.ErrNoItem)
		for _, name := range []string{"", "a/b", strings.Repeat("x", 3<<20)} {
			wantError(t, <-w.startWait(q, name), recipes.ErrNoItem)
		}
	})
}

func TestWaitNeverGuesses(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("")
		waiting := w.startWait(q, must(q.Enqueue(w.ctx, 0)).Ref)
		collect(w, q, 1)
		wantError(t, <-waiting, recipes.ErrNoItem)
		waiting = w.startWait(q, must(q.Enqueue(w.ctx, 0, retained)).Ref)
		must(q.Purge(w.ctx))
		wantError(t, <-waiting, recipes.ErrNoItem)
		if left := keysUnder(t, w.m.Client(), queueKeys+"a/outcome/"); len(left) > 0 {
			t.Errorf("keys are left: %q", left)
		}
		waiting = w.startWait(recipes.NewQueue[int](w.any, "a"), must(q.Enqueue(w.ctx, 0)).Ref)
		w.any.Close(w.ctx)
		wantError(t, <-waiting, recipes.ErrClosed)
	})
}

func TestOutcomeNeverFailsTheAck(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("")
		worker, f := w.queueProcess("")
		jobs := must(q.EnqueueAll(w.ctx, make([]int, 5), retained))
		taken := must(worker.Receive(w.ctx, 5))
		ack := func(i int, full bool, want recipes.JobState) {
			t.Helper()
			f.set(func(f *faults) { f.full = full })
			wantError(t, taken[i].Settle(nil), nil)
			w.wantState(q, jobs[i].Ref, want)
		}
		ack(0, true, recipes.JobNotFound) // the grant is rejected
		ack(1, false, recipes.JobDone)
		ack(2, true, recipes.JobNotFound) // the put is rejected
		lease := must(w.any.Etcd().Get(w.ctx, queueKeys+"a/outcome/"+jobs[1].Ref)).Kvs[0].Lease
		must(w.any.Etcd().Revoke(w.ctx, clientv3.LeaseID(lease)))
		ack(3, false, recipes.JobDone)
		f.set(func(f *faults) {
			f.lostReply = func(int) bool { return !f.full }
		})
		time.AfterFunc(time.Second, func() { f.set(func(f *faults) { f.full = true }) })
		ack(4, false, recipes.JobDone) // the response is lost, and the retry rejected
	})
}

// A handler that completes during a graceful shutdown keeps its result.
func TestOutcomeDuringClose(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("")
		ref := must(q.Enqueue(w.ctx, 0, retained)).Ref
		go recipes.NewQueue[int](w.any, "a").Consume(w.ctx, 1, func(ctx context.Context, d *recipes.Delivery[int]) error {
			<-ctx.Done()
			return d.SetResult(1)
		})
		time.Sleep(time.Second)
		wantError(t, w.any.Close(w.ctx), nil)
		w.wantState(q, ref, recipes.JobDone)
	})
}

func TestJobRaftEntries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("")
		go q.Consume(w.ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
			time.Sleep(10 * time.Millisecond)
			return d.SetResult(1)
		})
		time.Sleep(time.Second)
		index := func() uint64 { return must(w.m.Client().Status(w.ctx, "")).RaftIndex }
		const jobs = 20
		before := index()
		for range jobs {
			must(q.Enqueue(w.ctx, 0))
			time.Sleep(20 * time.Millisecond)
		}
		plain := index() - before
		for i := range jobs {
			ref := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{Retain: time.Hour + time.Duration(i)*time.Second})).Ref
			must(q.Wait(w.ctx, ref))
		}
		awaited := index() - before - plain
		if plain != 3*jobs || awaited != plain+2 {
			t.Errorf("%d entries without Wait, and %d with Wait and one shared lease with its mark", plain, awaited)
		}
	})
}

func TestJobByOwnID(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{Window: 2 * time.Second})
		enqueue := func(id string, delay time.Duration) string {
			defer time.Sleep(10 * time.Second)
			return must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: id, Delay: delay, Retain: time.Minute})).Ref
		}
		enqueue("order", 0)
		wantError(t, must(q.Receive(w.ctx, 1))[0].Settle(recipes.Reject("no")), nil)
		w.wantState(q, "order", recipes.JobDead)
		first := enqueue("order", time.Hour)
		if job := w.wantState(q, "order", recipes.JobDelayed); job.Ref != first || job.ID != "order" {
			t.Errorf("%+v", job)
		}
		waiting := w.startWait(q, "order")
		second := enqueue("order", time.Hour)
		err := q.Cancel(w.ctx, "order")
		if !errors.Is(err, recipes.ErrOption) || !strings.Contains(err.Error(), first) || !strings.Contains(err.Error(), second) {
			t.Errorf("an ID of two jobs: %v", err)
		}
		wantError(t, q.Cancel(w.ctx, second), nil)
		wantError(t, q.Cancel(w.ctx, "order"), nil)
		wantError(t, <-waiting, recipes.ErrCancelled)
	})
}

// After its window, an ID names the newest job that has left a trace.
func TestOwnIDNamesNewestFinishedJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{Window: 2 * time.Second})
		run := func(id string, result error) string {
			defer time.Sleep(10 * time.Second)
			ref := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: id, Retain: time.Hour})).Ref
			check(t, must(q.Receive(w.ctx, 1))[0].Settle(result))
			return ref
		}
		failure := recipes.Reject("no")
		for i, result := range []error{nil, failure, nil, nil} {
			if ref := run("order", result); must(q.Lookup(w.ctx, "order")).Ref != ref {
				t.Errorf("the ID does not name job %d", i)
			}
		}
		run("order", failure)
		_, err := q.Lookup(w.ctx, "order")
		wantError(t, err, recipes.ErrOption) // two dead letters
		run("order", nil)
		w.wantState(q, "order", recipes.JobDone)

		// An older job that succeeds late does not hide the failure of a newer one.
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "backup", Retain: time.Hour}))
		slow := must(q.Receive(w.ctx, 1))[0]
		time.Sleep(10 * time.Second)
		run("backup", failure)
		check(t, slow.Settle(nil))
		w.wantState(q, "backup", recipes.JobDead)

		// A ref may not know when its job was enqueued, so the order of outcomes does not depend on that.
		run("report", nil)
		slowLink, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.failing = func(key string) bool { return !strings.Contains(key, "/queue/") } })
		ref := must(recipes.NewQueue[int](slowLink, "a", recipes.QueueOptions{Window: 2 * time.Second}).
			Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "report", Retain: time.Hour})).Ref
		f.heal()
		if !strings.HasPrefix(ref, "m00000000000000-") {
			t.Fatalf("the ref %s has a revision", ref)
		}
		check(t, q.Cancel(w.ctx, ref))
		time.Sleep(10 * time.Second)
		w.wantState(q, "report", recipes.JobCancelled)

		run("", nil)
		for _, unknown := range []string{"", "other"} {
			_, err = q.Lookup(w.ctx, unknown)
			wantError(t, err, recipes.ErrNoItem)
		}
	})
}

// The last job with an ID may leave no trace. The ID must not name the success of an earlier one then.
func TestOwnIDNamesNoEarlierOutcome(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a", recipes.QueueOptions{Window: 2 * time.Second})
		settle := func(result error) { check(t, must(q.Receive(w.ctx, 1))[0].Settle(result)) }
		for id, c := range map[string]struct {
			retain time.Duration
			end    func(id string)
		}{
			"purged":     {time.Hour, func(string) { must(q.Purge(w.ctx)) }},
			"removed":    {time.Hour, func(id string) { check(t, q.Remove(w.ctx, id)) }},
			"dropped":    {time.Hour, func(id string) { settle(recipes.Reject("no")); check(t, q.Drop(w.ctx, id)) }},
			"unretained": {0, func(string) { settle(nil) }},
			"expired":    {time.Second, func(string) { settle(nil) }},
		} {
			first := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: id, Retain: time.Hour})).Ref
			settle(nil)
			must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: id})) // a duplicate supersedes nothing
			time.Sleep(10 * time.Second)
			w.wantState(q, id, recipes.JobDone)
			must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: id, Retain: c.retain}))
			c.end(id)
			time.Sleep(10 * time.Second)
			if job, err := q.Wait(w.ctx, id); !errors.Is(err, recipes.ErrNoItem) {
				t.Errorf("%s: got %+v and %v", id, job, err)
			}
			w.wantState(q, first, recipes.JobDone)
		}

		// Version 1.5 has stored an outcome alone.
		must(w.m.Client().Put(w.ctx, "/quorate/v1/queue/a/outcome/m00000000001267-9c01b5e2d477-0000000007", `{"v":1,"state":"done","id":"old"}`+"\n"))
		w.wantState(q, "old", recipes.JobDone)

		// One transaction cancels two jobs with one ID.
		parent := must(q.Enqueue(w.ctx, 0)).Ref
		for range 2 {
			must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "twin", Retain: time.Hour, After: []string{parent}}))
			time.Sleep(10 * time.Second)
		}
		check(t, q.Cancel(w.ctx, parent))
		w.wantState(q, "twin", recipes.JobCancelled)

		// An ID may end like the key of its outcome.
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "outcome"}))
		must(q.PurgeOutcomes(w.ctx))
		if left := keysUnder(t, w.m.Client(), "/quorate/v1/queue/a/id/"); len(left) != 1 {
			t.Errorf("a purge of the outcomes has left %v", left)
		}
	})
}

// The mark is what keeps restarts from renewing the lease; package expiry tests that.
func TestOutcomeLeaseIsFixed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("")
		ref := must(q.Enqueue(w.ctx, 0, retained)).Ref
		wantError(t, q.Cancel(w.ctx, ref), nil)
		lease := int64(w.leaseOf(queueKeys + "a/outcome/" + ref))
		kvs := must(w.any.Etcd().Get(w.ctx, leasemark.Mark{Lease: lease, Data: true}.Key())).Kvs
		if len(kvs) == 0 {
			t.Fatal("the lease has no mark")
		}
		if m, ok := leasemark.Parse(kvs[0].Key, kvs[0].Value, kvs[0].Lease); !ok || !m.Fixed || m.TTL < time.Minute*5/4 {
			t.Errorf("the mark is %+v", m)
		}
	})
}
