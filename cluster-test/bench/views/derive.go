//go:build linux

package main

import (
	"context"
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

// maxRunGrowth bounds the cost of a run over ten times the rows.
const maxRunGrowth = 13

// measureDerive measures Derive on three nodes in this process, with their files in memory.
func measureDerive(ctx context.Context) (rows []figure.Row, err error) {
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
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	writer, reader := cluster.Nodes[0], cluster.Nodes[1]
	dialled, err := node.Dial(ctx, reader.Socket())
	if err != nil {
		return nil, err
	}
	defer dialled.Close(ctx)
	for table, size := range map[string]int{"tiny": 10, "small": 10_000, "large": 100_000} {
		if err := fillTable(ctx, writer, table, size); err != nil {
			return nil, err
		}
	}
	for _, path := range []struct {
		name string
		src  recipes.Source
	}{{"own node", reader}, {"Dial", dialled}} {
		tiny, errTiny := sampleRuns(ctx, writer, path.src, "tiny", 21)
		small, errSmall := sampleRuns(ctx, writer, path.src, "small", 9)
		large, errLarge := sampleRuns(ctx, writer, path.src, "large", 5)
		if err := errors.Join(errTiny, errSmall, errLarge); err != nil {
			return rows, err
		}
		rows = append(rows,
			figure.Print(path.name+": from a write to apply, p50", tiny.delay, "ms"),
			figure.Print(path.name+": CPU of a run over 10,000 rows", small.cpu, "ms"),
			figure.NoSlower(path.name+": CPU of a run over 100,000 rows", large.cpu, small.cpu, "ms", maxRunGrowth, "10,000 rows"))
	}
	return rows, nil
}

func fillTable(ctx context.Context, n *node.Node, table string, size int) error {
	var puts []clientv3.Op
	for i := range size {
		row := flatShape.write(i, 0)
		puts = append(puts, clientv3.OpPut(table+"/"+row.key, string(row.value)))
		if len(puts) == 1000 || i == size-1 {
			if _, err := n.Etcd().Txn(ctx).Then(puts...).Commit(); err != nil {
				return err
			}
			puts = nil
		}
	}
	return nil
}

// A runCost has the medians of a derivation's runs, in milliseconds.
type runCost struct {
	delay float64 // from the call of the write until apply
	cpu   float64 // of this process, while compute lists the table
}

// sampleRuns changes an input for each sample, and waits for the result. It drops the first runs.
func sampleRuns(ctx context.Context, writer *node.Node, reader recipes.Source, table string, samples int) (runCost, error) {
	type result struct{ rows, changes int }
	var deriving sync.WaitGroup
	defer deriving.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var cpu, delays []time.Duration
	applied := make(chan result, 1) // one write is under way at a time
	compute := func(tx *recipes.Tx) (result, error) {
		before := figure.OwnProcessorTime()
		rows, err := recipes.NewTable[camera](reader, table).List(tx)
		changes, _, _ := recipes.NewTable[int](reader, "changes").Get(tx, table)
		cpu = append(cpu, figure.OwnProcessorTime()-before)
		return result{len(rows), changes}, err
	}
	deriving.Go(func() {
		_ = recipes.Derive(ctx, reader, table, compute, func(_ context.Context, r result) error { applied <- r; return nil }) // if it fails, nothing arrives
	})
	for i := range samples + 2 {
		began := time.Now()
		if i > 0 {
			if _, err := writer.Etcd().Put(ctx, "changes/"+table, fmt.Sprint(began.UnixNano())); err != nil {
				return runCost{}, err
			}
		}
		select {
		case <-applied:
			delays = append(delays, time.Since(began))
		case <-ctx.Done():
			return runCost{}, fmt.Errorf("a write of table %s has not arrived: %w", table, ctx.Err())
		}
	}
	cancel()
	deriving.Wait()
	median := func(all []time.Duration) float64 { return figure.Milliseconds(figure.Quantile(all[2:], 0.5)) }
	return runCost{delay: median(delays), cpu: median(cpu)}, nil
}
