package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

// coalesceDelay is how long the first request for a value waits. Requests and runs take about as long, so that many a
// request arrives during a run.
const coalesceDelay = time.Second

// produceRequests makes a few requests for a value, and then leaves it for the next. So many requests are the last for
// their value. Processes of the same life use the same values.
func (q *queues) produceRequests(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		for range 1 + rand.N(3) {
			q.requestRun(ctx, fmt.Sprint(q.Life, "/", n))
			sleep(ctx, rand.N(2*coalesceDelay))
		}
		sleep(ctx, rand.N(q.orderedPace()))
	}
}

func (q *queues) requestRun(ctx context.Context, value string) {
	if ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := recipes.ItemOptions{Coalesce: true}
	op := q.rec.Call(history.Op{Kind: judge.RunRequest, Name: value})
	var err error
	if rand.N(2) == 0 {
		_, err = q.coalescing.Enqueue(ctx, value, o)
	} else {
		err = recipes.Transact(ctx, q.node, func(tx *recipes.Tx) error { q.coalescing.EnqueueTx(tx, value, o); return nil })
	}
	op.Result, op.Error = q.outcome(err)
	q.rec.Return(op)
}

// consumeRequests runs the coalescing jobs. One run in ten fails, and is repeated.
func (q *queues) consumeRequests(ctx context.Context) {
	err := q.coalescing.Consume(ctx, handlers, func(ctx context.Context, d *recipes.Delivery[string]) error {
		q.rec.Note(history.Op{Kind: judge.RequestedRun, Name: d.Value, Fence: d.Fence(), Result: history.OK})
		sleep(ctx, rand.N(coalesceDelay))
		if rand.N(10) == 0 {
			return errors.New("not this time")
		}
		return nil
	})
	if result, text := q.outcome(err); result == history.Wrong {
		q.rec.Note(history.Op{Kind: judge.RequestedRun, Result: result, Error: text})
	}
}
