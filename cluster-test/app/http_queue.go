package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const httpQueue = "http-jobs"

// httpQueues is the load of queues over HTTP. Half of the items have a key that keeps them in order.
type httpQueues struct {
	caller
	items atomic.Int64
}

func newHTTPQueues(a *app) use { return &httpQueues{caller: newCaller(a)} }

func (q *httpQueues) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer q.client.CloseIdleConnections()
	defer clients.Wait()
	for i := range q.some(producers) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(q.Seed, uint64(q.Life)<<8+uint64(i)))
			for ctx.Err() == nil {
				key := ""
				if n := r.IntN(2 * queueKeys); n < queueKeys {
					key = fmt.Sprint("k", n)
				}
				q.enqueue(ctx, key)
				sleep(ctx, upTo(r, 2*q.Pace))
			}
		})
	}
	for range q.some(receivers) {
		clients.Go(func() { q.consume(ctx) })
	}
}

// enqueue repeats its request until the item is known to be there. The Idempotency-Key makes that safe.
func (q *httpQueues) enqueue(ctx context.Context, key string) {
	item, path := fmt.Sprint(q.Process(), "/", q.items.Add(1)), "/v1/queues/"+httpQueue+"/items"
	if key != "" {
		path += "?key=" + key
	}
	o := q.rec.Call(history.Op{Kind: judge.Enqueue, Name: lane(httpQueue, key), Item: item})
	for repeated := false; ; repeated = true {
		o.Result, o.Error = answered(q.ask(ctx, http.MethodPost, path, strconv.Quote(item), http.Header{"Idempotency-Key": {item}}))
		if repeated && o.Result == history.No { // a refusal says nothing about an earlier request
			o.Result = history.Unknown
		}
		if o.Result != history.Unknown || ctx.Err() != nil {
			q.rec.Return(o)
			return
		}
		sleep(ctx, 2*q.glance())
	}
}

// consume takes items until ctx ends. It postpones one item in twenty, and closes its connection at
// one in five hundred. Those items are delivered again.
func (q *httpQueues) consume(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, 2*q.glance()) {
		err := q.follow(ctx, fmt.Sprint("/v1/queues/", httpQueue, "/consumers?max=", queueBatch), func(l line) bool {
			if l.Event != "item" {
				return l.Event == "waiting" || l.Hold != "" // a lost item does not end the answer
			}
			o := history.Op{Kind: judge.Deliver, Name: lane(httpQueue, l.Key), Item: l.Value, Fence: l.Fence, N: l.Attempt, Result: history.OK}
			q.rec.Note(o)
			switch n := rand.N(500); {
			case n == 0:
				return false
			case n%20 == 0:
				return q.ask(ctx, http.MethodPost, "/v1/holds/"+l.Hold+"/later?delay=20ms", "", nil) == nil
			}
			o = q.rec.Call(history.Op{Kind: judge.Settle, Name: o.Name, Item: l.Value, Fence: l.Fence})
			o.Result, o.Error = answered(q.ask(ctx, http.MethodPost, "/v1/holds/"+l.Hold+"/done", "", nil))
			q.rec.Return(o)
			return o.Result != history.Unknown // else the item may still be ours, and only the end of the connection frees it
		})
		if result, text := answered(err); result == history.Wrong {
			q.rec.Note(history.Op{Kind: judge.Deliver, Name: httpQueue, Result: result, Error: text})
		}
	}
}

// afterFaults empties the queue.
func (q *httpQueues) afterFaults(ctx context.Context) error {
	var done sync.WaitGroup
	defer q.client.CloseIdleConnections()
	defer done.Wait()
	drain, end := context.WithCancel(ctx)
	defer end()
	for range q.some(receivers) {
		done.Go(func() { q.consume(drain) })
	}
	for {
		info, err := recipes.NewQueue[string](q.node, httpQueue).Info(ctx)
		switch {
		case err != nil:
			return err
		case info.Dead > 0:
			return fmt.Errorf("there are dead letters: %+v", info)
		case info.Ready+info.Taken+info.Delayed == 0:
			q.rec.Note(history.Op{Kind: judge.QueuesDrained, Result: history.OK})
			return nil
		}
		sleep(ctx, q.glance())
	}
}
