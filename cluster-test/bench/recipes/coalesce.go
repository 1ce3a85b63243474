package recipes

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes"
)

// formerRuns is how often a value can have run within the longest history: once a second for two hours. Each run leaves
// a deleted key, which a comparison of the value's range visits.
const formerRuns = 7200

// coalescing compares the processor time of a merged request with that of a plain job.
func coalescing(ctx context.Context, b *Bench, t *cluster) (rows []figure.Row, err error) {
	plain, merged := t.queue(0, "plain"), t.queue(0, "merged")
	enqueue := func(q *recipes.Queue[string], o recipes.ItemOptions) side {
		return repeating(func(ctx context.Context) error { _, err := q.Enqueue(ctx, job, o); return err })
	}
	enqueueTx := func(q *recipes.Queue[string], o recipes.ItemOptions) side {
		return repeating(func(ctx context.Context) error {
			return recipes.Transact(ctx, t.nodes[0], func(tx *recipes.Tx) error { q.EnqueueTx(tx, job, o); return nil })
		})
	}
	coalesce := recipes.ItemOptions{Coalesce: true}
	for _, c := range []struct {
		name         string
		ours, theirs side
		limit        float64
	}{
		{"a merged Enqueue after two hours of runs", enqueue(merged, coalesce), enqueue(plain, recipes.ItemOptions{}), 2},
		{"a merged EnqueueTx after two hours of runs", enqueueTx(merged, coalesce), enqueueTx(plain, recipes.ItemOptions{}), 2.5},
	} {
		aged := func(ctx context.Context, d time.Duration) (work, error) {
			if err := t.addFormerRuns(ctx, merged); err != nil {
				return work{}, err
			}
			return c.ours(ctx, d)
		}
		pairs, err := b.compare(ctx, t, c.name, aged, c.theirs)
		if err != nil {
			return rows, err
		}
		rows = append(rows, within(c.name+": processor time, members included", pairs, work.processor, "ms", c.limit, ""))
	}
	return rows, nil
}

// repeating returns the side of one caller that repeats f.
func repeating(f func(context.Context) error) side {
	return func(ctx context.Context, d time.Duration) (w work, err error) {
		began := time.Now()
		err = w.cost.add(ctx, func() error {
			for ; time.Since(began) < d; w.n++ {
				if err := f(ctx); err != nil {
					return err
				}
			}
			return nil
		})
		w.took = time.Since(began)
		return w, err
	}
}

// addFormerRuns leaves the deleted keys of formerRuns runs of the value job. Each turn needs that, since the members
// compact their history. The keys have the same names each time, so they do not add up.
func (t *cluster) addFormerRuns(ctx context.Context, q *recipes.Queue[string]) error {
	receipt, err := q.Enqueue(ctx, job, recipes.ItemOptions{Coalesce: true})
	if err != nil {
		return err
	}
	info, err := q.Info(ctx)
	if err != nil {
		return err
	}
	hash, _, _ := strings.Cut(receipt.Ref, "-")
	prefix := info.Path + "q/i/" + hash + "-former"
	const batch = 100
	err = together(4, formerRuns/batch, func(i int) error {
		var puts []clientv3.Op
		for j := range batch {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, i*batch+j), ""))
		}
		_, err := t.etcd(0).Txn(ctx).Then(puts...).Commit()
		return err
	})
	if err != nil {
		return err
	}
	_, err = t.etcd(0).Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}
