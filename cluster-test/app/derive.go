package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const pairKeys = 4

// The derivations of a process, as Op.Client.
const (
	currentDerivation = iota
	staleDerivation
)

// derivations: a client of each process writes and deletes the same rows in two tables, and counts its transactions in a
// third. Each process derives two outputs from them. These outlast the client, since a new start would repair them.
type derivations struct {
	*app
	left, right *recipes.Table[string]
	serial      *recipes.Table[int64]

	applied      [2]atomic.Pointer[pairOutput]
	deriving     sync.WaitGroup
	stopDeriving func()
	settled      bool
}

// A pairOutput is the result of a derivation.
type pairOutput struct {
	serial int64
	rows   string // judge.PairItem for each, with spaces between them
}

func (o *pairOutput) items() []string {
	if o == nil {
		return []string{"nothing was applied"}
	}
	return append(strings.Fields(o.rows), fmt.Sprint("serial ", o.serial))
}

func newDerivations(a *app) use {
	return &derivations{
		app: a, left: recipes.NewTable[string](a.node, "derive-left"), right: recipes.NewTable[string](a.node, "derive-right"),
		serial: recipes.NewTable[int64](a.node, "derive-serial"),
	}
}

func (d *derivations) work(ctx context.Context) {
	lasting, stop := context.WithCancel(context.Background())
	d.stopDeriving = stop
	for client := range d.applied {
		d.deriving.Go(func() {
			o := history.Op{Kind: judge.FollowerEnd, Client: client}
			o.Result, o.Error = d.outcome(d.derive(lasting, client))
			d.rec.Note(o)
		})
	}
	r := rand.New(rand.NewPCG(d.Seed+uint64(checksum(d.Node)), uint64(d.Life)))
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, upTo(r, 10*time.Second))
		d.write(call, fmt.Sprint(r.IntN(pairKeys)), r.IntN(4) == 0)
		cancel()
		sleep(ctx, upTo(r, d.Pace))
	}
}

func (d *derivations) write(ctx context.Context, key string, deletes bool) {
	o := d.rec.Call(history.Op{Kind: judge.PairWrite, Name: key})
	serial, err := recipes.TransactValue(ctx, d.node, func(tx *recipes.Tx) (int64, error) {
		serial, _, err := d.serial.Get(tx, "last")
		serial++
		d.serial.Put(tx, "last", serial)
		for _, table := range []*recipes.Table[string]{d.left, d.right} {
			if deletes {
				table.Delete(tx, key)
			} else {
				table.Put(tx, key, fmt.Sprint(serial))
			}
		}
		return serial, err
	})
	o.N = serial
	o.Result, o.Error = d.outcome(err)
	d.rec.Return(o)
}

// compute lists one table, and gets the rows of the other a while later.
func (d *derivations) compute(tx *recipes.Tx) (pairOutput, error) {
	serial, _, _ := d.serial.Get(tx, "last")
	listed, err := d.left.List(tx)
	left := map[string]string{}
	for _, row := range listed {
		left[row.Key] = row.Value
	}
	time.Sleep(rand.N(100 * time.Millisecond))
	var items []string
	for i := range pairKeys {
		key := fmt.Sprint(i)
		right, _, _ := d.right.Get(tx, key)
		items = append(items, judge.PairItem(key, left[key], right))
	}
	return pairOutput{serial, strings.Join(items, " ")}, err
}

func (d *derivations) derive(ctx context.Context, client int) error {
	// The first output counts from the call of Derive, and each later one from its run.
	o := history.Op{Kind: judge.DerivedSerial, Client: client, Call: history.Now(), Live: client == currentDerivation, Result: history.OK}
	compute := func(tx *recipes.Tx) (pairOutput, error) {
		if d.applied[client].Load() != nil {
			o.Call, o.Live = history.Now(), false
		}
		return d.compute(tx)
	}
	apply := func(_ context.Context, output pairOutput) error {
		o.N = output.serial
		d.rec.Note(o)
		d.rec.Note(history.Op{Kind: judge.DerivedRows, Client: client, Items: strings.Fields(output.rows), Result: history.OK})
		d.applied[client].Store(&output)
		return nil
	}
	return recipes.Derive(ctx, d.node, fmt.Sprint("pairs-", client), compute, apply, recipes.DeriveOptions{StartStale: client == staleDerivation})
}

// afterFaults records the rows and the outputs, once they match, or when half of the patience is over. At the second call
// all processes have done that, and it stops the derivations.
func (d *derivations) afterFaults(ctx context.Context) error {
	if d.settled {
		d.stopDeriving()
		d.deriving.Wait()
		return nil
	}
	d.settled = true
	return d.recordFinalWork(ctx, func(ctx context.Context) (history.Op, []history.Op, error) {
		stored, err := recipes.TransactValue(ctx, d.node, d.compute)
		var work []history.Op
		for client := range d.applied {
			work = append(work, history.Op{Kind: judge.FinalWork, Client: client, Items: d.applied[client].Load().items(), Result: history.OK})
		}
		return history.Op{Kind: judge.FinalRows, Items: stored.items(), Result: history.OK}, work, err
	})
}
