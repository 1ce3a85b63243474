package recipes

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes"
)

const (
	manyKeys   = 100_000
	keysPrefix = "/bench/keys/"
)

func keyName(i int) string { return fmt.Sprintf("%s%06d", keysPrefix, i) }

// putKeys writes the keys, with values of 100 bytes.
func (t *trio) putKeys(ctx context.Context) error {
	const batch = 100 // etcd takes 128 operations in a transaction
	return together(16, manyKeys/batch, func(i int) error {
		var ops []clientv3.Op
		for k := range batch {
			ops = append(ops, clientv3.OpPut(keyName(i*batch+k), job))
		}
		_, err := t.etcd(i).Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// keys has a new client each time, so that its copy begins with nothing, and waits until
// a reader of it has been told all keys.
func keys(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	if err := t.putKeys(ctx); err != nil {
		return nil, err
	}
	var each []time.Duration
	var sizes []float64
	for begin := time.Now(); len(each) < 3 || time.Since(begin) < b.turn; {
		before := heap()
		c, err := recipes.New(t.etcd(1))
		if err != nil {
			return nil, err
		}
		start := time.Now()
		if err := complete(ctx, c.Keys(keysPrefix)); err != nil {
			return nil, err
		}
		each = append(each, time.Since(start))
		sizes = append(sizes, (heap()-before)/manyKeys)
		if err := c.Close(ctx); err != nil {
			return nil, err
		}
	}
	what := fmt.Sprintf("Keys over %d keys", manyKeys)
	return []figure.Row{
		figure.AtMost(what+", until complete", figure.Milliseconds(figure.Quantile(each, 0.5)), "ms", 1000, "p50"),
		figure.Print(what+", memory", figure.Median(sizes), fmt.Sprintf("B a key of %d with a value of %d", len(keyName(0)), len(job))),
	}, nil
}

// complete returns when a reader has been told all keys.
func complete(ctx context.Context, k *recipes.Keys) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	n := 0
	for cs, fresh := range k.Watch(ctx) {
		if n += len(cs); n == manyKeys && fresh.Err == nil {
			return nil
		}
	}
	return fmt.Errorf("a copy has %d keys of %d: %w", n, manyKeys, ctx.Err())
}

// heap is what is in use after all garbage has gone.
func heap() float64 {
	runtime.GC()
	runtime.GC() // what had a finalizer, or was in a pool
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// readers changes one key of many, again and again, while 100 readers on another node
// follow all of them: by one copy, and by a raw watch each, which keeps no keys. The cost of the
// same changes without any reader is subtracted from both.
func readers(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const n = 100
	if err := t.putKeys(ctx); err != nil {
		return nil, err
	}
	nobody := changeKey(t, 0, nil)
	raw := changeKey(t, n, func(ctx context.Context, saw func(int)) {
		for r := range t.etcd(1).Watch(ctx, keysPrefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
			saw(len(r.Events))
		}
	})
	ours := func(ctx context.Context, d time.Duration) (w work, err error) {
		c, err := recipes.New(t.etcd(1))
		if err != nil {
			return w, err
		}
		defer func() { err = errors.Join(err, c.Close(ctx)) }()
		k := c.Keys(keysPrefix)
		return changeKey(t, n, func(ctx context.Context, saw func(int)) {
			told := false
			for cs := range k.Watch(ctx) {
				if !told {
					told, cs = true, nil
				}
				saw(len(cs))
			}
		})(ctx, d)
	}
	var bare []float64
	var pairs []pair
	for i := range b.turns {
		idle, err := b.take(ctx, nobody)
		if err != nil {
			return nil, err
		}
		p := pair{}
		turns := []func() error{
			func() (err error) { p.ours, err = b.own(fmt.Sprintf("readers, %d", i+1))(ctx, ours); return err },
			func() (err error) { p.theirs, err = b.take(ctx, raw); return err },
		}
		if i%2 == 1 {
			slices.Reverse(turns)
		}
		for _, turn := range turns {
			if err := turn(); err != nil {
				return nil, err
			}
		}
		for _, w := range []*work{&p.ours, &p.theirs} {
			w.cost.processor -= time.Duration(float64(idle.cost.processor) / float64(idle.n) * float64(w.n))
		}
		b.say("100 readers, turn %d of %d: ours %s, raw watches %s; without readers %s", i+1, b.turns, p.ours, p.theirs, idle)
		bare, pairs = append(bare, idle.processor()), append(pairs, p)
	}
	what := fmt.Sprintf("one of %d keys changes", manyKeys)
	return []figure.Row{
		within(fmt.Sprintf("%s: processor time of %d readers, beside as many raw watches", what, n), pairs, work.processor, "ms", 0.2, ""),
		figure.Print(what+": processor time without readers, members included", figure.Median(bare), "ms"),
	}, nil
}

// changeKey changes one key after the other, each when all readers have seen the change
// before. A reader's first event only shows that it is ready, and is not counted.
func changeKey(t *trio, readers int, watch func(ctx context.Context, saw func(events int))) side {
	return func(ctx context.Context, d time.Duration) (w work, err error) {
		ctx, cancel := context.WithTimeout(ctx, d+patience)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		var left atomic.Int64
		ready, all := make(chan struct{}, 1), make(chan struct{}, 1)
		wait := func(c <-chan struct{}) error {
			select {
			case <-c:
				return nil
			case <-ctx.Done():
				return fmt.Errorf("%d of %d readers have not seen a change: %w", left.Load(), readers, ctx.Err())
			}
		}
		for range readers {
			wg.Go(func() {
				there := false
				watch(ctx, func(events int) {
					switch {
					case !there:
						there = true
						ready <- struct{}{}
					case events > 0 && left.Add(-1) == 0:
						all <- struct{}{}
					}
				})
			})
			if err := wait(ready); err != nil {
				return w, err
			}
		}
		err = w.cost.add(ctx, func() error {
			for begin := time.Now(); w.took < d; w.took = time.Since(begin) {
				left.Store(int64(readers))
				if _, err := t.etcd(0).Put(ctx, keyName(w.n%manyKeys), job); err != nil {
					return err
				}
				if readers > 0 {
					if err := wait(all); err != nil {
						return err
					}
				}
				w.n++
			}
			return nil
		})
		return w, err
	}
}
