//go:build full

package seeds_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const (
	queueKeys     = allKeys + "queue/"
	conditionKeys = allKeys + "cond/"
)

// TestQueue checks the guarantees of queues over a thousand seeds. An acknowledged item is delivered at least once,
// settled once, atomically with its OnAck operations, and never delivered after that. No item has two holders. Items of
// one key, or of a strict queue, start in commit order, each after its predecessor is settled. MaxAttempts is
// respected. A condition queue opens once per generation, and delivers nothing earlier. No keys are leaked.
func TestQueue(t *testing.T) {
	testenv.Long(t)
	runSeeds(t, plan{
		seeds:         1000,
		faultDuration: 2 * time.Second,
		required:      []string{"handled", "lost", "unknown outcome", "dead", "again", "duplicate", "paused", "requeued", "removed"},
		newActor: func(w *world) actor {
			a := &workers{w: w, checker: newQueueChecker(w), name: []string{"any/order", "strict", "bound", "cond"}[w.v.Seed()%4]}
			a.ctx, a.stop = context.WithCancel(w.t.Context())
			return a
		},
	})
}

const enqueueTimeout = 3 * time.Second

// A job says what its handlers do.
type job struct {
	Name  string
	Fails int  // the number of attempts that fail
	Never bool // it is rejected
	Later bool // its first attempt wants to be repeated later
	Marks bool // it is settled with an operation of its own
	For   time.Duration
	Big   string
}

// workers enqueue into a queue and consume it.
type workers struct {
	w       *world
	name    string
	checker *queueChecker
	ctx     context.Context // of the consumers; cancelled once the queue is empty
	stop    context.CancelFunc
}

var queueOptions = map[string]recipes.QueueOptions{
	"any/order": {MaxAttempts: 4, Backoff: 100 * time.Millisecond, Window: 10 * time.Minute},
	"strict":    {MaxAttempts: 4, Backoff: 100 * time.Millisecond, Strict: true},
	"bound":     {MaxAttempts: 4, Backoff: 100 * time.Millisecond, Bound: 4},
	"cond":      {MaxAttempts: 4, Backoff: 100 * time.Millisecond},
}

func (a *workers) queue(src recipes.Source) *recipes.Queue[job] {
	if a.name == "cond" {
		when := recipes.Condition{Size: 4, IDs: []string{"now"}, After: time.Second}
		return recipes.NewConditionQueue[job](src, a.name, when, queueOptions[a.name]).Queue
	}
	return recipes.NewQueue[job](src, a.name, queueOptions[a.name])
}

func (a *workers) start(p *nodetest.Process, _ int, r *rand.Rand) {
	n := 1 + r.IntN(3)
	a.w.work.Go(func() { a.consume(p, n) })
	a.w.repeat(p, func(r *rand.Rand) { a.enqueue(p, r) })
	a.w.repeat(p, func(r *rand.Rand) { a.operate(p, r) })
}

func randomJob(p *nodetest.Process, r *rand.Rand) job {
	j := job{Name: fmt.Sprintf("%s-%d", p.Name(), r.Uint32()), Marks: r.IntN(3) == 0, For: upTo(r, 100*time.Millisecond)}
	switch r.IntN(8) {
	case 0:
		j.Never = true
	case 1:
		j.Fails = 1 + r.IntN(5)
	case 2:
		j.Later = true
	case 3:
		j.For *= 20
	case 4:
		j.Big = strings.Repeat("x", 2000)
	}
	return j
}

func (a *workers) enqueue(p *nodetest.Process, r *rand.Rand) {
	q := a.queue(p)
	js := []job{randomJob(p, r)}
	for len(js) < 6 && r.IntN(4) == 0 { // the largest batches exceed a bounded queue's capacity
		js = append(js, randomJob(p, r))
	}
	var o recipes.ItemOptions
	if a.name != "strict" {
		o.Priority = r.IntN(2)
		o.Key = []string{"", "a", "b"}[r.IntN(3)]
	}
	if r.IntN(4) == 0 {
		o.Delay = upTo(r, time.Second)
	}
	if r.IntN(2) == 0 {
		o.ID = js[0].Name
	}
	ctx, cancel := context.WithTimeout(p.Context(), time.Millisecond+upTo(r, enqueueTimeout))
	defer cancel()
	for _, j := range js {
		a.checker.enqueuing(j, time.Now().Add(o.Delay.Truncate(time.Millisecond)))
	}
	for { // an enqueue with an ID may be repeated
		rs, err := q.EnqueueAll(ctx, js, o)
		for i, r := range rs {
			a.checker.enqueued(js[i])
			if r.Duplicate {
				a.w.count("duplicate")
			}
		}
		switch {
		case err == nil:
			if o.ID == "" || r.IntN(2) == 0 {
				return
			}
			continue
		case errors.Is(err, recipes.ErrUnknownOutcome):
			a.w.count("unknown outcome")
		case errors.Is(err, recipes.ErrFull):
			a.w.count("full")
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, recipes.ErrNoQuorum):
		case errors.Is(err, recipes.ErrClosed) && p.Crashed():
		case errors.Is(err, recipes.ErrBusy) && ctx.Err() != nil: // it was rejected, and had no time left for another attempt
		case errors.Is(err, rpctypes.ErrNoSpace):
			a.w.count("refused")
		default:
			a.w.t.Errorf("enqueue: %v", err)
		}
		return
	}
}

// consume works until the queue is empty, as long as the process lives.
func (a *workers) consume(p *nodetest.Process, n int) {
	ctx, cancel := context.WithCancel(p.Context())
	defer cancel()
	defer context.AfterFunc(a.ctx, cancel)()
	err := a.queue(p).Consume(ctx, n, func(ctx context.Context, d *recipes.Delivery[job]) error {
		a.checker.checkDelivery(d)
		j := d.Value
		select {
		case <-time.After(j.For):
		case <-ctx.Done():
			a.w.count("lost")
			return ctx.Err()
		}
		a.checker.checkHeld(d)
		switch {
		case j.Never:
			return recipes.Reject("never")
		case j.Later && a.checker.first(j):
			a.w.count("again")
			return recipes.RetryAfter(50 * time.Millisecond)
		case d.Attempt <= j.Fails:
			return errors.New("failed")
		case j.Marks:
			d.OnAck(clientv3.OpPut("/done/"+j.Name, ""))
		}
		a.w.count("handled")
		return nil
	})
	if ctx.Err() == nil {
		a.w.t.Errorf("consume: %v", err)
	}
}

// victim returns a consumer's presence key.
func (a *workers) victim(r *rand.Rand) string {
	ks := a.keys()
	for _, i := range r.Perm(len(ks)) {
		if strings.Contains(ks[i].key, "/q/c/") {
			a.checker.markRevoked(lease(ks[i].key))
			return ks[i].key
		}
	}
	return ""
}

// afterFaults checks that the queue becomes empty.
func (a *workers) afterFaults() {
	defer a.stop()
	a.w.v.Elapse(enqueueTimeout + 5*time.Second) // for the last enqueues, and those still in flight
	if err := a.queue(a.w.v).Resume(a.w.t.Context()); err != nil {
		a.w.t.Error(err)
	}
	for until := time.Now().Add(time.Minute); ; a.w.v.Elapse(100 * time.Millisecond) {
		n, err := a.queue(a.w.v).Len(a.w.t.Context())
		if err != nil {
			a.w.t.Fatal(err)
		}
		if n == 0 {
			break
		}
		if time.Now().After(until) {
			a.w.t.Fatalf("no progress after all faults are over: %v", a.keys())
		}
	}
	a.w.v.Elapse(time.Second)
}

// idle checks that every job is done or dead, and that no keys are leaked.
func (a *workers) idle() {
	ctx := a.w.t.Context()
	dead := map[string]bool{}
	q := a.queue(a.w.v)
	its, err := q.DeadLetters(ctx, 1000)
	if err != nil {
		a.w.t.Fatal(err)
	}
	for _, it := range its {
		a.w.count("dead")
		dead[it.Value.Name] = true
		a.checker.died(it)
		if err := q.Drop(ctx, it.ID); err != nil && !errors.Is(err, recipes.ErrNoItem) {
			a.w.t.Error(err)
		}
	}
	done := map[string]int64{}
	r, err := a.w.v.Server().Get(ctx, "/done/", clientv3.WithPrefix())
	if err != nil {
		a.w.t.Fatal(err)
	}
	for _, kv := range r.Kvs {
		done[strings.TrimPrefix(string(kv.Key), "/done/")] = kv.Version
	}
	a.checker.checkFinal(dead, done)
	for _, k := range a.keys() {
		if !a.mayRemain(k.key) {
			a.w.t.Errorf("left by live processes: %v", k)
		}
	}
}

func (a *workers) keys() []storedKey { return append(a.w.keys(queueKeys), a.w.keys(conditionKeys)...) }

// mayRemain allows IDs and removal markers, which stay for their window, and the cut, which is permanent.
func (a *workers) mayRemain(key string) bool {
	return strings.Contains(key, "/id/") || strings.Contains(key, "/removed/") || key == conditionKeys+"cond/q/cut"
}
