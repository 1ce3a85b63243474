package app

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	graphQueue = "graph"
	graphItems = 5 // of one graph
)

// produceGraphs enqueues small graphs, in which each item waits for some of those before it.
func (q *queues) produceGraphs(ctx context.Context) {
	r := rand.New(rand.NewPCG(q.Seed, uint64(q.Life)<<8+producers+1))
	for ctx.Err() == nil {
		var earlier []enqueued
		for range graphItems {
			var needs []enqueued
			for _, e := range earlier {
				if r.IntN(2) == 0 {
					needs = append(needs, e)
				}
			}
			o := recipes.ItemOptions{Priority: len(earlier)} // so the later ones would overtake
			if e := q.enqueue(ctx, q.graph, graphQueue, o, true, needs...); e.ref != "" {
				earlier = append(earlier, e)
			}
		}
		sleep(ctx, upTo(r, q.orderedPace()))
	}
}

// consumeGraphs handles the items of graphs. If some die, one in ten becomes a dead letter.
func (q *queues) consumeGraphs(ctx context.Context, someDie bool) {
	err := q.graph.Consume(ctx, handlers, func(ctx context.Context, d *recipes.Delivery[string]) error {
		q.delivered(graphQueue, d)
		sleep(ctx, rand.N(10*time.Millisecond))
		if someDie && rand.N(10) == 0 {
			return recipes.Reject("not this time")
		}
		q.rec.Note(history.Op{Kind: judge.Settle, Name: graphQueue, Item: d.Value, Fence: d.Fence(), Result: history.Unknown})
		return nil
	})
	if result, text := q.outcome(err); result == history.Wrong {
		q.rec.Note(history.Op{Kind: judge.Deliver, Name: graphQueue, Result: result, Error: text})
	}
}

// requeueGraphs puts the dead letters of graphs back. It ignores errors: other processes do the
// same, and what stays dead is found by the next call.
func (q *queues) requeueGraphs(ctx context.Context) {
	dead, _ := q.graph.DeadLetters(ctx, 20)
	for _, it := range dead {
		q.graph.Requeue(ctx, it.ID)
	}
}
