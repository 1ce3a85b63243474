package app

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	viewTable   = "view-rows"
	viewService = "viewers"
	viewKeys    = 20
	viewClients = 3 // in each process
	viewGroups  = 3 // of the index
)

// The reconcilers of a process, as Op.Client.
const (
	localReconciler = iota + 1
	sharedReconciler
)

// A viewRow is a row with all its fields. The shared reconciler copies Value to Done.
type viewRow struct{ Value, Done string }

// A viewValue is a row as its writers and the local reconciler know it.
type viewValue struct{ Value string }

var byChecksum = recipes.NewIndex(func(r viewRow, add func(uint32, string)) { add(checksum(r.Value)%viewGroups, r.Value) })

// views: clients of all processes write and delete a few rows, and read them from views. Each process follows the table
// by a watch and two reconcilers. These outlast the clients, since a new start would repair what they have missed.
type views struct {
	*app
	rows   *recipes.Table[viewRow]
	values *recipes.Table[viewValue]

	followers     sync.WaitGroup
	stopFollowers func()
	settled       bool
	proxied       atomic.Bool // a stale view may have come from another machine's member, which may lag

	mu                       sync.Mutex
	watched, running, traces map[string]string
}

func newViews(a *app) use {
	return &views{
		app: a, rows: recipes.NewTable[viewRow](a.node, viewTable), values: recipes.NewTable[viewValue](a.node, viewTable),
		watched: map[string]string{}, running: map[string]string{}, traces: map[string]string{},
	}
}

func (v *views) work(ctx context.Context) {
	lasting, stop := context.WithCancel(context.Background())
	v.stopFollowers = stop
	for _, follow := range []func(context.Context) error{v.watch, v.reconcileLocally, v.reconcileShared} {
		v.followers.Go(func() {
			o := history.Op{Kind: judge.FollowerEnd}
			o.Result, o.Error = v.outcome(follow(lasting))
			v.rec.Note(o)
		})
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range v.some(viewClients) {
		clients.Go(func() { v.runClient(ctx, i) })
	}
}

func (v *views) runClient(ctx context.Context, client int) {
	r := rand.New(rand.NewPCG(v.Seed+uint64(checksum(v.Node)), uint64(v.Life)<<8+uint64(client)))
	for n := 0; ctx.Err() == nil; n++ {
		call, cancel := context.WithTimeout(ctx, upTo(r, 10*time.Second))
		key, value := fmt.Sprint(r.IntN(v.some(viewKeys))), fmt.Sprint(v.Process(), "/", client, "/", n)
		switch r.IntN(8) {
		case 0:
			v.write(call, client, key, "")
		case 1, 2, 3:
			v.write(call, client, key, value)
		default:
			v.read(call, client, judge.ViewRead, v.rows.View)
		}
		v.read(call, client, judge.CachedViewRead, v.rows.CachedView)
		cancel()
		sleep(ctx, upTo(r, v.Pace))
	}
}

func (v *views) write(ctx context.Context, client int, key, value string) {
	o := v.rec.Call(history.Op{Client: client, Kind: judge.RowWrite, Name: key, Item: value})
	o.Result, o.Error = v.outcome(recipes.Transact(ctx, v.node, func(tx *recipes.Tx) error {
		if value == "" {
			v.values.Delete(tx, key)
		} else {
			v.values.Put(tx, key, viewValue{value})
		}
		return nil
	}))
	v.rec.Return(o)
}

func (v *views) read(ctx context.Context, client int, kind string, get func(context.Context) recipes.View[viewRow]) {
	o := history.Op{Client: client, Kind: kind, Call: history.Now()}
	view := get(ctx)
	values, err := pageThrough(view)
	o.Items, o.Live = rowItems(values), view.Fresh().Err == nil
	o.Result, o.Error = v.outcome(err)
	if !o.Live && err == nil && v.node.Status().ServedBy != "" {
		v.proxied.Store(true)
	}
	if !v.proxied.Load() {
		o.N = v.EmptyAt
	}
	v.rec.Note(o)
}

// pageThrough reads all values by the index.
func pageThrough(view recipes.View[viewRow]) (map[string]string, error) {
	values := map[string]string{}
	for group := range uint32(viewGroups) {
		for options := (recipes.PageOptions{Max: 2, Reverse: group == 0}); ; {
			page, err := view.Find(byChecksum, group).List(options)
			if err != nil {
				return nil, err
			}
			for _, row := range page.Rows {
				values[row.Key] += row.Value.Value // a row that is listed twice gets a value that nobody wrote
			}
			if options.Cursor = page.Next; page.Next == "" {
				break
			}
		}
	}
	return values, nil
}

func rowItems(values map[string]string) (items []string) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		items = append(items, judge.RowItem(key, values[key]))
	}
	return items
}

// set changes one of the maps; an empty value deletes the key.
func (v *views) set(in map[string]string, key, value string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if in[key] = value; value == "" {
		delete(in, key)
	}
}

// watch adds up the changes. It is slower than they are.
func (v *views) watch(ctx context.Context) error {
	for view, err := range v.values.Watch(ctx) {
		if err != nil {
			return err
		}
		changes, _ := view.Changes() // only a flipped bit makes a row undecodable, and the final comparison shows that
		for _, c := range changes {
			if c.New == nil {
				c.New = &viewValue{}
			}
			v.set(v.watched, c.Key, c.New.Value)
		}
		sleep(ctx, 200*time.Millisecond)
	}
	return nil
}

// recordCall records that a function begins, and then that it returns.
func (v *views) recordCall(reconciler int, key string) (returns func()) {
	o := v.rec.Call(history.Op{Client: reconciler, Kind: judge.RowCall, Name: key})
	return func() {
		o.Result = history.OK
		v.rec.Return(o)
	}
}

// reconcileLocally runs each row, and leaves a trace for Remove. Each call takes a while to return.
func (v *views) reconcileLocally(ctx context.Context) error {
	return v.values.Reconcile(ctx, recipes.Reconciler[viewValue]{
		StartStale: true,
		Run: func(ctx context.Context, row recipes.Row[viewValue], _ *recipes.Held) error {
			defer v.recordCall(localReconciler, row.Key)()
			v.set(v.traces, row.Key, row.Value.Value)
			v.set(v.running, row.Key, row.Value.Value)
			defer v.set(v.running, row.Key, "")
			<-ctx.Done()
			time.Sleep(rand.N(300 * time.Millisecond))
			return nil
		},
		Remove: func(_ context.Context, key string, _ *recipes.Held) error {
			defer v.recordCall(localReconciler, key)()
			time.Sleep(rand.N(300 * time.Millisecond))
			v.set(v.traces, key, "")
			return nil
		},
		Existing: func(context.Context) ([]string, error) {
			v.mu.Lock()
			defer v.mu.Unlock()
			return slices.Sorted(maps.Keys(v.traces)), nil
		},
	})
}

// reconcileShared marks each row as done, by Apply or, with an even seed, by Run.
func (v *views) reconcileShared(ctx context.Context) error {
	in := recipes.Instance{Service: viewService, ID: v.Process(), Addr: recipes.NoAddr}
	me, err := v.node.Register(ctx, in, recipes.RegisterOptions{NoWait: true})
	if err != nil {
		return err
	}
	defer me.Close(ctx)
	r := recipes.Reconciler[viewRow]{Among: me, Apply: v.markDone}
	if v.Seed%2 == 0 {
		r.Apply, r.Run = nil, v.markDone
	}
	return v.rows.Reconcile(ctx, r)
}

// markDone puts back the value that it got, a while later. It ignores its context meanwhile, and sometimes fails.
func (v *views) markDone(ctx context.Context, row recipes.Row[viewRow], h *recipes.Held) error {
	defer v.recordCall(sharedReconciler, row.Key)()
	v.rec.Note(history.Op{Kind: judge.Acquire, Name: row.Key, Fence: h.Fence(), Result: history.OK})
	defer v.turn(0, row.Key, h)()
	time.Sleep(rand.N(time.Second))
	switch {
	case row.Value.Done == row.Value.Value:
		return nil
	case rand.N(10) == 0:
		return errors.New("not this time")
	}
	row.Value.Done = row.Value.Value
	return recipes.Transact(ctx, v.node, func(tx *recipes.Tx) error {
		v.rows.Put(tx, row.Key, row.Value)
		return nil
	})
}

// afterFaults records the rows and the work, once they match, or when half of the patience is over. At the second call
// all processes have done that, and it stops the followers.
func (v *views) afterFaults(ctx context.Context) error {
	if v.settled {
		v.stopFollowers()
		v.followers.Wait()
		return nil
	}
	v.settled = true
	return v.recordFinalWork(ctx, v.readFinalState)
}

// recordFinalWork records the results of read, once the work matches the rows, or when half of the patience is over.
func (a *app) recordFinalWork(ctx context.Context, read func(context.Context) (rows history.Op, work []history.Op, err error)) error {
	for began := history.Now(); ; sleep(ctx, 500*time.Millisecond) {
		rows, work, err := read(ctx)
		if err != nil {
			return err
		}
		differs := func(o history.Op) bool { return !slices.Equal(o.Items, rows.Items) }
		if !slices.ContainsFunc(work, differs) || history.Now()-began > int64(patience/2) {
			for _, o := range append(work, rows) {
				a.rec.Note(o)
			}
			return nil
		}
	}
}

func (v *views) readFinalState(ctx context.Context) (rows history.Op, work []history.Op, err error) {
	stored, err := recipes.TransactValue(ctx, v.node, func(tx *recipes.Tx) ([]recipes.Row[viewRow], error) { return v.rows.List(tx) })
	if err != nil {
		return rows, nil, err
	}
	viewed, err := pageThrough(v.rows.View(ctx))
	if err != nil {
		return rows, nil, err
	}
	values, done := map[string]string{}, map[string]string{}
	for _, row := range stored {
		values[row.Key], done[row.Key] = row.Value.Value, row.Value.Done
	}
	// A restore from before the first row makes the local reconciler keep its traces, and say so.
	sparesTraces := strings.Contains(fmt.Sprint(v.node.Status().Problems), "its trace is not removed")
	v.mu.Lock()
	defer v.mu.Unlock()
	results := map[string]map[string]string{"view": viewed, "watch": v.watched, "local Run": v.running, "traces": v.traces, "shared": done}
	if sparesTraces {
		delete(results, "traces")
	}
	for _, name := range slices.Sorted(maps.Keys(results)) {
		work = append(work, history.Op{Kind: judge.FinalWork, Name: name, Items: rowItems(results[name]), Result: history.OK})
	}
	return history.Op{Kind: judge.FinalRows, Items: rowItems(values), Result: history.OK}, work, nil
}
