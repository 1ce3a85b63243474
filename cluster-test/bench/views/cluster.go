//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// measureReads compares a row from each kind of view on a single node with one from stock etcd over TLS, in turns. A write
// of another key precedes each read, so View needs a progress response.
func measureReads(ctx context.Context) ([]figure.Row, error) {
	const samples, warm = 1000, 100
	dir, err := os.MkdirTemp("", "qb")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	site, _, err := rig.NewSite()
	if err != nil {
		return nil, err
	}
	defer site.End(false)
	stock, err := site.NewStock(ctx, dir, rig.StockOptions{Members: 1, ClientTLS: true})
	if err != nil {
		return nil, err
	}
	defer stock.Remove()
	if err := stock.Start(ctx); err != nil {
		return nil, err
	}
	remote, err := stock[0].DialTLS(ctx)
	if err != nil {
		return nil, err
	}
	defer remote.Close()
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		return nil, err
	}
	defer n.Close()

	row, cameras := flatShape.write(0, 0), recipes.NewTable[camera](n, tableName)
	fromView := func(view func(context.Context) recipes.View[camera]) func() (camera, error) {
		return func() (camera, error) {
			c, _, err := view(ctx).Get(row.key)
			return c, err
		}
	}
	readers := []struct {
		server *clientv3.Client
		read   func() (camera, error)
		times  []time.Duration
	}{
		{server: n.Etcd(), read: fromView(cameras.View)},
		{server: n.Etcd(), read: fromView(cameras.CachedView)},
		{server: remote, read: func() (c camera, err error) {
			r, err := remote.Get(ctx, tableName+"/"+row.key)
			if err != nil || len(r.Kvs) == 0 {
				return c, err
			}
			err = json.Unmarshal(r.Kvs[0].Value, &c)
			return c, err
		}},
	}
	for i := range samples + warm {
		for k, r := range readers {
			key := "other"
			if i == 0 {
				key = tableName + "/" + row.key
			}
			if _, err := r.server.Put(ctx, key, string(row.value)); err != nil {
				return nil, err
			}
			began := time.Now()
			if c, err := r.read(); err != nil || c.FPS != frameRate {
				return nil, errors.Join(err, fmt.Errorf("reader %d got %+v", k, c))
			}
			readers[k].times = append(r.times, time.Since(began))
		}
	}
	p50 := func(k int) float64 { return figure.Microseconds(figure.Quantile(readers[k].times[warm:], 0.5)) }
	return []figure.Row{
		figure.Print("a row from View, p50", p50(0), "µs").Beside(p50(2)),
		figure.Print("a row from CachedView, p50", p50(1), "µs").Beside(p50(2)),
	}, nil
}

// measureDelay measures the time from the call of Transact to a reconciler on another node, and to a plain watch there.
// The three nodes are in this process, with their files in memory.
func measureDelay(ctx context.Context) (rows []figure.Row, err error) {
	const samples, warm = 600, 60
	dir, err := os.MkdirTemp("/dev/shm", "qb")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	cluster, err := rig.StartInside(ctx, dir, func(*node.Config) {})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	var followers sync.WaitGroup
	defer followers.Wait()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	tables, reader := []string{"reconciled", "watched"}, cluster.Nodes[1]
	arrived := make(chan time.Time, 1) // one write is under way at a time
	followers.Go(func() {
		_ = recipes.NewTable[camera](reader, tables[0]).Reconcile(ctx, recipes.Reconciler[camera]{ // if it fails, nothing arrives
			Apply: func(context.Context, recipes.Row[camera], *recipes.Held) error { arrived <- time.Now(); return nil },
		})
	})
	watch := reader.Etcd().Watch(ctx, tables[1]+"/", clientv3.WithPrefix())
	followers.Go(func() {
		for r := range watch {
			if len(r.Events) > 0 {
				arrived <- time.Now()
			}
		}
	})
	times := make([][]time.Duration, len(tables))
	for i := range samples + warm {
		writer := cluster.Nodes[i%2*2]
		for k, table := range tables {
			began := time.Now()
			err := recipes.Transact(ctx, writer, func(tx *recipes.Tx) error {
				recipes.NewTable[camera](writer, table).Put(tx, keyOf(i), camera{Site: siteOf(i)})
				return nil
			})
			if err != nil {
				return nil, err
			}
			select {
			case at := <-arrived:
				times[k] = append(times[k], at.Sub(began))
			case <-ctx.Done():
				return nil, fmt.Errorf("a write of table %s has not arrived: %w", table, ctx.Err())
			}
		}
	}
	p50 := func(k int) float64 { return figure.Milliseconds(figure.Quantile(times[k][warm:], 0.5)) }
	return []figure.Row{figure.Print("from Transact to a reconciler on another node, p50", p50(0), "ms").Beside(p50(1))}, nil
}
