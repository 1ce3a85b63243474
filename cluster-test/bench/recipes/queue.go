package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes"
)

// job is what all queues here hold: 100 bytes.
var job = strings.Repeat("0123456789", 10)

// fresh gives every turn a queue of its own, so that none has the other's items.
var fresh atomic.Int64

func (t *trio) queue(i int, name string) *recipes.Queue[string] {
	return recipes.NewQueue[string](t.nodes[i%len(t.nodes)], name)
}

// drop removes what a turn left, in parts: one deletion of all would stop the
// cluster for as long.
func (t *trio) drop(ctx context.Context, prefix string) error {
	for end := clientv3.GetPrefixRangeEnd(prefix); ; {
		r, err := t.etcd(0).Get(ctx, prefix, clientv3.WithRange(end), clientv3.WithLimit(5000), clientv3.WithKeysOnly())
		if err != nil || len(r.Kvs) == 0 {
			return err
		}
		last := string(r.Kvs[len(r.Kvs)-1].Key)
		if _, err := t.etcd(0).Delete(ctx, prefix, clientv3.WithRange(last+"\x00")); err != nil {
			return err
		}
	}
}

// enqueues has 64 producers on three nodes, each of which waits for one item to
// be in the queue before it brings the next.
func enqueues(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const what, producers = "enqueue, 64 producers on 3 nodes", 64
	produce := func(prefix string, enqueue func(i int) func() error) side {
		return func(ctx context.Context, d time.Duration) (w work, err error) {
			err = w.cost.add(ctx, func() error {
				begin := time.Now()
				var n atomic.Int64
				err := together(producers, producers, func(i int) error {
					for put := enqueue(i); time.Since(begin) < d; n.Add(1) {
						if err := put(); err != nil {
							return err
						}
					}
					return nil
				})
				w.n, w.took = int(n.Load()), time.Since(begin)
				return err
			})
			return w, errors.Join(err, t.drop(ctx, prefix))
		}
	}
	pairs, err := b.compare(ctx, t, what,
		produce("/quorate/v1/queue/enqueue/", func(i int) func() error {
			q := t.queue(i, "enqueue")
			return func() error {
				_, err := q.Enqueue(ctx, job)
				return err
			}
		}),
		produce("/bench/enqueue/", func(i int) func() error {
			q := recipe.NewQueue(t.etcd(i), "/bench/enqueue")
			return func() error { return q.Enqueue(job) }
		}))
	if err != nil {
		return nil, err
	}
	return append([]figure.Row{rates(what, pairs, 1.3)}, costs(what, pairs)...), nil
}

// consumers are how many handlers there are on each node: 16.
var consumers = []int{6, 5, 5}

// A backlog is a queue with consumers on all nodes that are held back until all
// items are there.
type backlog struct {
	t       *trio
	name    string
	handled atomic.Int64
	reached chan struct{} // holds one when handled has become upto
	upto    atomic.Int64

	stop context.CancelFunc
	wg   sync.WaitGroup
	errs []error
}

func (t *trio) backlog(ctx context.Context) (*backlog, error) {
	q := &backlog{t: t, name: fmt.Sprint("backlog-", fresh.Add(1)), reached: make(chan struct{}, 1), errs: make([]error, len(consumers))}
	if err := t.queue(0, q.name).Pause(ctx); err != nil {
		return nil, err
	}
	ctx, q.stop = context.WithCancel(ctx)
	for i, n := range consumers {
		q.wg.Go(func() {
			q.errs[i] = t.queue(i, q.name).Consume(ctx, n, func(context.Context, *recipes.Delivery[string]) error {
				if q.handled.Add(1) == q.upto.Load() {
					q.reached <- struct{}{}
				}
				return nil
			})
		})
	}
	return q, nil
}

// fill enqueues n items that nobody gets yet.
func (q *backlog) fill(ctx context.Context, n int) error {
	const batch = 100
	jobs := make([]string, batch)
	for i := range jobs {
		jobs[i] = job
	}
	return together(8, n/batch, func(i int) error {
		_, err := q.t.queue(i, q.name).EnqueueAll(ctx, jobs)
		return err
	})
}

// drain lets the consumers go until n items are handled, and settled if those
// were all, and returns how long that took.
func (q *backlog) drain(ctx context.Context, n int, all bool) (time.Duration, error) {
	q.upto.Store(q.handled.Load() + int64(n))
	first := q.t.queue(0, q.name)
	start := time.Now()
	if err := first.Resume(ctx); err != nil {
		return 0, err
	}
	select {
	case <-q.reached:
	case <-time.After(patience):
		return 0, fmt.Errorf("%d of %d items handled", n-int(q.upto.Load()-q.handled.Load()), n)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	for all {
		switch left, err := first.Len(ctx); {
		case err != nil:
			return 0, err
		case left == 0:
			all = false
		}
	}
	took := time.Since(start)
	return took, first.Pause(ctx)
}

// end stops the consumers and deletes what is left.
func (q *backlog) end(ctx context.Context) error {
	q.stop()
	q.wg.Wait()
	for i, err := range q.errs {
		if errors.Is(err, context.Canceled) {
			q.errs[i] = nil
		}
	}
	return errors.Join(append(q.errs, q.t.drop(ctx, "/quorate/v1/queue/"+q.name+"/"))...)
}

// dequeues takes items out of a queue that has 20,000 at first. Our items are also settled, and the
// time runs until the last one is settled. A turn drains several queues; filling them is not
// counted. etcd's queue takes and deletes an item in one step, so a crash loses the item. Its turn
// ends long before the queue is empty. Each of its takes reads the whole queue, and only one of
// several concurrent takes succeeds. So, as an informed user would do it, one goroutine takes the
// items and hands them to 16 others. MaxTxnOps is etcd's default for both: 128.
func dequeues(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	what, items := "dequeue and ack, 16 consumers on 3 nodes, backlog 20,000", b.items()
	if b.syncs > 0 {
		what = fmt.Sprint("dequeue and ack, 16 consumers on 3 nodes, backlog ", items)
	}
	ours := func(ctx context.Context, d time.Duration) (w work, err error) {
		q, err := t.backlog(ctx)
		if err != nil {
			return w, err
		}
		defer func() { err = errors.Join(err, q.end(ctx)) }()
		for w.took < d {
			if err := q.fill(ctx, items); err != nil {
				return w, err
			}
			err := w.cost.add(ctx, func() error {
				took, err := q.drain(ctx, items, true)
				w.n, w.took = w.n+items, w.took+took
				return err
			})
			if err != nil {
				return w, err
			}
		}
		return w, nil
	}
	theirs := func(ctx context.Context, d time.Duration) (w work, err error) {
		prefix := fmt.Sprint("/bench/dequeue-", fresh.Add(1))
		if err := t.fillTheirs(ctx, prefix, items); err != nil {
			return w, err
		}
		all := items // an empty queue would block
		err = w.cost.add(ctx, func() error {
			items := make(chan string)
			var workers sync.WaitGroup
			for range 16 {
				workers.Go(func() {
					for range items {
					}
				})
			}
			defer workers.Wait()
			defer close(items)
			q := recipe.NewQueue(t.etcd(0), prefix)
			for begin := time.Now(); w.took < d && w.n < all; w.took = time.Since(begin) {
				item, err := q.Dequeue()
				if err != nil {
					return err
				}
				items <- item
				w.n++
			}
			return nil
		})
		return w, errors.Join(err, t.drop(ctx, prefix+"/"))
	}
	pairs, err := b.compare(ctx, t, what, ours, theirs)
	if err != nil {
		return nil, err
	}
	rate := rates(what, pairs, 30)
	return append([]figure.Row{
		rate,
		figure.AtLeast(what+", in all", rate.Value, "/s", 10_000, ""),
	}, costs(what, pairs)...), nil
}

// fillTheirs puts items where etcd's queue has them, many at a time.
func (t *trio) fillTheirs(ctx context.Context, prefix string, n int) error {
	const batch = 100
	return together(8, n/batch, func(i int) error {
		var ops []clientv3.Op
		for k := range batch {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("%s/%019d", prefix, i*batch+k), job))
		}
		_, err := t.etcd(i).Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// backlogs compares our rate while there are 100,000 items, of which a fifth is
// taken, with that of draining 1,000.
func backlogs(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const many, some, few = 100_000, 20_000, 1_000
	var large, small, ratios []float64
	for i := range b.turns {
		q, err := t.backlog(ctx)
		if err != nil {
			return nil, err
		}
		rate := func(fill, drain, times int) (float64, error) {
			var took time.Duration
			for range times {
				if err := q.fill(ctx, fill); err != nil {
					return 0, err
				}
				d, err := q.drain(ctx, drain, fill == drain)
				if err != nil {
					return 0, err
				}
				took += d
			}
			return float64(drain*times) / took.Seconds(), nil
		}
		s, err := rate(few, few, some/few)
		if err != nil {
			return nil, errors.Join(err, q.end(ctx))
		}
		l, err := rate(many, some, 1)
		if err := errors.Join(err, q.end(ctx)); err != nil {
			return nil, err
		}
		b.say("backlog, turn %d of %d: %.0f/s of 100,000, %.0f/s of 1,000", i+1, b.turns, l, s)
		large, small, ratios = append(large, l), append(small, s), append(ratios, l/s)
	}
	return []figure.Row{figure.Ahead("dequeue and ack, backlog 100,000 against 1,000", figure.Median(large), figure.Median(small), figure.Median(ratios), "/s", 0.75, "")}, nil
}
