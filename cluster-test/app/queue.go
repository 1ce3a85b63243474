package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	producers  = 6 // in each process
	receivers  = 4
	handlers   = 4 // under Consume
	queueKeys  = 10
	queueBatch = 4 // items a Receive

	firstBackoff = 50 * time.Millisecond
)

// queues: all processes put items into one queue and take them out again. Half of
// the items have a key that keeps them in order, and there is a strict queue too.
// In a third queue, items wait for others. In a fourth, producers wait for their items and cancel some.
// In a fifth, equal requests coalesce.
type queues struct {
	*app
	jobs, strict, graph *recipes.Queue[string]
	oldJobs             *recipes.Queue[oldPayload] // jobs, as the old build sees it
	tracked             *recipes.Queue[trackedJob]
	coalescing          *recipes.Queue[string]
	items               atomic.Int64
}

func newQueues(a *app) use {
	o := recipes.QueueOptions{MaxAttempts: -1, Backoff: firstBackoff, TTL: TTL, RecoverPanics: true, RetryUndecodable: true}
	q := &queues{app: a, jobs: recipes.NewQueue[string](a.node, "jobs", o)}
	q.oldJobs = recipes.NewQueue[oldPayload](a.node, "jobs", o)
	q.tracked = recipes.NewQueue[trackedJob](a.node, "tracked", recipes.QueueOptions{MaxAttempts: -1, TTL: TTL, MaxDead: 5})
	q.coalescing = recipes.NewQueue[string](a.node, "coalescing", o)
	limited := o
	limited.AtOnce = 2 * handlers
	q.graph = recipes.NewQueue[string](a.node, graphQueue, limited)
	o.Strict = true
	q.strict = recipes.NewQueue[string](a.node, "strict", o)
	return q
}

func (q *queues) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	produce := func(i int, queue *recipes.Queue[string], name string, keys int, pace time.Duration) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(q.Seed, uint64(q.Life)<<8+uint64(i)))
			for ctx.Err() == nil {
				var o recipes.ItemOptions
				if n := r.IntN(2 * queueKeys); n < keys {
					o.Key = fmt.Sprint("k", n)
				}
				q.enqueue(ctx, queue, name, o, r.IntN(2) == 0)
				sleep(ctx, upTo(r, pace))
			}
		})
	}
	for i := range q.some(producers) {
		produce(i, q.jobs, "jobs", queueKeys, 2*q.Pace)
	}
	produce(q.some(producers), q.strict, "strict", 0, q.orderedPace()/2)
	for range q.some(receivers) {
		clients.Go(func() { q.receive(ctx, q.jobs, "jobs") })
	}
	clients.Go(func() { q.receive(ctx, q.strict, "strict") })
	clients.Go(func() { q.consume(ctx) })
	clients.Go(func() { q.produceTracked(ctx) })
	clients.Go(func() { q.consumeTracked(ctx) })
	clients.Go(func() { q.produceRequests(ctx) })
	clients.Go(func() { q.consumeRequests(ctx) })
	clients.Go(func() { q.produceGraphs(ctx) })
	clients.Go(func() { q.consumeGraphs(ctx, true) })
	clients.Go(func() {
		for ctx.Err() == nil {
			sleep(ctx, q.rest(500*time.Millisecond))
			q.requeueGraphs(ctx)
		}
	})
}

// orderedPace is the longest rest between two graphs. The strict queue gets items twice as often.
func (q *queues) orderedPace() time.Duration { return 3 * q.rest(200*time.Millisecond) }

// lane names the items that are kept in order: those of one key, and all of a
// strict queue.
func lane(queue, key string) string {
	if key == "" && queue != "strict" {
		return queue
	}
	return queue + judge.OrderedMarker + key
}

// enqueued is an item and its Receipt.Ref, which is empty unless it is known to be there.
type enqueued struct{ item, ref string }

// enqueue puts a unique item into the queue. With an ID, it repeats the call until the item is
// known to be there.
func (q *queues) enqueue(ctx context.Context, queue *recipes.Queue[string], name string, o recipes.ItemOptions, withID bool, needs ...enqueued) enqueued {
	item := fmt.Sprint(q.Process(), "/", q.items.Add(1))
	if withID {
		o.ID = item
	}
	if name == "jobs" && !q.Light { // simulated machines share no clock
		item = stamped(item)
	}
	var items []string
	for _, e := range needs {
		items, o.After = append(items, e.item), append(o.After, e.ref)
	}
	op := q.rec.Call(history.Op{Kind: judge.Enqueue, Name: lane(name, o.Key), Item: item, Items: items})
	for open := false; ; { // an earlier try may still take effect
		try, cancel := context.WithTimeout(ctx, time.Second)
		r, err := queue.Enqueue(try, item, o)
		cancel()
		op.Result, op.Error = q.outcome(err)
		open = open || op.Result == history.Unknown
		if open && op.Result == history.No {
			op.Result = history.Unknown
		}
		if !withID || op.Result != history.Unknown || ctx.Err() != nil {
			q.rec.Return(op)
			return enqueued{item, r.Ref}
		}
		sleep(ctx, q.glance())
	}
}

func (q *queues) receive(ctx context.Context, queue *recipes.Queue[string], name string) {
	for ctx.Err() == nil {
		ds, err := queue.Receive(ctx, queueBatch)
		if err != nil {
			if result, text := q.outcome(err); result == history.Wrong {
				q.rec.Note(history.Op{Kind: judge.Deliver, Name: name, Result: result, Error: text})
			}
			sleep(ctx, q.glance()) // a refusal comes at once
			continue
		}
		for _, d := range ds {
			q.delivered(name, d)
			if name == "jobs" && d.Key == "" { // the work, in which a fault can end the take
				sleep(ctx, rand.N(min(q.Pace, time.Second)+1))
			}
			q.settle(name, d)
		}
	}
}

func (q *queues) settle(name string, d *recipes.Delivery[string]) {
	op := q.rec.Call(history.Op{Kind: judge.Settle, Name: lane(name, d.Key), Item: d.Value, Fence: d.Fence()})
	op.Result, op.Error = q.outcome(d.Settle(nil))
	q.rec.Return(op)
}

// HandleItem receives one item, calls work, and settles the item. It does nothing if the program has no queues, or
// if no item comes before ctx ends. It uses the strict queue, because all its consumers record the result of Settle.
func (p *Program) HandleItem(ctx context.Context, work func()) {
	for _, u := range p.used {
		q, ok := u.(*queues)
		if !ok {
			continue
		}
		ds, _ := q.strict.Receive(ctx, 1) // the errors of Receive are judged in receive
		for _, d := range ds {
			q.delivered("strict", d)
			work()
			q.settle("strict", d)
		}
	}
}

// deployTime is how long a process consumes as the old build. A deploy must end: the back-off of an item that this
// build cannot decode doubles with each attempt, and would outlast the run.
const deployTime = time.Minute

func (q *queues) consume(ctx context.Context) {
	old, deployed := context.WithTimeout(ctx, deployTime)
	defer deployed()
	consumeJobs(old, q, q.oldJobs)
	if ctx.Err() == nil {
		consumeJobs(ctx, q, q.jobs)
	}
}

// consumeJobs handles items, and does not learn whether they were settled in time. One in ten fails,
// and comes again. It panics at some items.
func consumeJobs[T ~string](ctx context.Context, q *queues, jobs *recipes.Queue[T]) {
	err := jobs.Consume(ctx, handlers, func(ctx context.Context, d *recipes.Delivery[T]) error {
		q.rec.Note(deliveryOf("jobs", d))
		panicAtSome(string(d.Value), d.Attempt)
		if rand.N(10) == 0 {
			return errors.New("not this time")
		}
		q.rec.Note(history.Op{Kind: judge.Settle, Name: lane("jobs", d.Key), Item: string(d.Value), Fence: d.Fence(), Result: history.Unknown})
		return nil
	})
	if result, text := q.outcome(err); result == history.Wrong {
		q.rec.Note(history.Op{Kind: judge.Deliver, Name: "jobs", Result: result, Error: text})
	}
}

func (q *queues) delivered(name string, d *recipes.Delivery[string]) {
	q.rec.Note(deliveryOf(name, d))
}

func deliveryOf[T ~string](name string, d *recipes.Delivery[T]) history.Op {
	return history.Op{Kind: judge.Deliver, Name: lane(name, d.Key), Item: string(d.Value), Fence: d.Fence(), N: int64(d.Attempt), Result: history.OK}
}

// afterFaults empties all queues. It waits beyond the end of ctx only for an item whose back-off is longer than patience.
func (q *queues) afterFaults(ctx context.Context) error {
	err := q.empty(ctx)
	if err == nil || ctx.Err() == nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	left := q.longestBackoff(ctx) - patience
	if left <= 0 {
		return err
	}
	const toDrain = 10 * time.Second // for the item, and the later items of its key
	ctx, cancel := context.WithTimeout(ctx, left+toDrain)
	defer cancel()
	return q.empty(ctx)
}

// longestBackoff returns the longest pause that QueueOptions.Backoff allows an item of jobs.
func (q *queues) longestBackoff(ctx context.Context) (longest time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	items, _ := q.jobs.Peek(ctx, 1000) // a queue that cannot be read gets no more time
	for _, item := range items {
		pause := min((firstBackoff/2)<<min(item.Attempt, 20), 10*time.Minute)
		longest = max(longest, pause+pause/4)
	}
	return longest
}

func (q *queues) empty(ctx context.Context) error {
	var done sync.WaitGroup
	defer done.Wait()
	drain, end := context.WithCancel(ctx)
	defer end()
	done.Go(func() { q.receive(drain, q.jobs, "jobs") })
	done.Go(func() { q.receive(drain, q.strict, "strict") })
	done.Go(func() { q.consumeGraphs(drain, false) })
	done.Go(func() { q.consumeTracked(drain) })
	done.Go(func() { q.consumeRequests(drain) })
	began := time.Now()
	for _, queue := range []*recipes.Queue[string]{q.jobs, q.strict, q.graph, q.coalescing} {
		for {
			if queue == q.graph {
				q.requeueGraphs(ctx)
			}
			info, err := queue.Info(ctx)
			if err != nil {
				return err
			}
			if info.Dead > 0 && queue != q.graph {
				return fmt.Errorf("there are dead letters: %+v", info)
			}
			left := info.Ready + info.Taken + info.Delayed + info.Waiting + info.Dead
			if left == 0 {
				break
			}
			// Counting a long queue takes processor time from its consumers.
			pause := min(q.glance()+time.Duration(2*left)*time.Millisecond, 3*time.Second)
			// An item's back-off can last for minutes. Fast polling for so long would use up a simulated run's turns.
			if time.Since(began) > 10*time.Second {
				pause = max(pause, time.Second)
			}
			sleep(ctx, pause)
		}
	}
	q.rec.Note(history.Op{Kind: judge.QueuesDrained, Result: history.OK})
	return q.awaitTrackedEmpty(ctx)
}
