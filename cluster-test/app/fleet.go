package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// FleetKeys is how many keys RunAssigned shares out for each machine of a fleet.
const FleetKeys = 2

// fleet is a light load for many processes on one machine: each takes locks, follows a setting, is
// registered, has its share of RunAssigned, and gets items of a queue. Each part is recorded under
// the name of its recipe, for the judge of that one.
type fleet struct {
	*app
	locks    locks
	settings *settings
	registry *registry
	assigned *assignments
	queues   *queues
	settled  bool
}

func newFleet(a *app) use {
	as := func(recipe string) *app {
		b := *a
		b.rec = a.rec.For(recipe)
		return &b
	}
	return &fleet{
		app: a, locks: locks{as("lock")}, registry: &registry{app: as("registry")},
		settings: &settings{app: as("setting"), shared: []*setting.Setting[conf]{setting.New(a.node, settingName(0), conf{judge.Default})}},
		assigned: newAssignments(as("assigned")).(*assignments), queues: newQueues(as("queue")).(*queues),
	}
}

func (f *fleet) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	// The more machines there are, the longer each pauses, so the total load stays about the same.
	rest := time.Duration(f.Machines) * 100 * time.Millisecond
	again := func(rest time.Duration, do func(*rand.Rand)) {
		clients.Go(func() {
			for r := rand.New(rand.NewPCG(f.Seed, rand.Uint64())); ctx.Err() == nil; sleep(ctx, upTo(r, rest)) {
				do(r)
			}
		})
	}
	again(rest, func(r *rand.Rand) {
		f.locks.once(ctx, 0, lockName(r.IntN(steadyNames)), upTo(r, 200*time.Millisecond), r)
	})

	followed := f.settings.shared[0]
	clients.Go(func() { f.settings.follow(ctx, 1, settingName(0), followed) })
	again(10*rest, func(r *rand.Rand) { f.settings.once(ctx, 0, settingName(0), followed, r) })

	if o := f.registry.register(context.Background(), serviceName(0), f.Process(), true); o != nil {
		f.registry.lasting = append(f.registry.lasting, o)
	}
	clients.Go(func() { f.registry.watch(ctx, serviceName(0)) })
	again(10*rest, func(*rand.Rand) {
		for _, o := range f.registry.lasting {
			f.registry.update(ctx, o)
		}
	})

	clients.Go(func() { f.share(ctx) })

	again(rest, func(*rand.Rand) { f.queues.enqueue(ctx, f.queues.jobs, "jobs", recipes.ItemOptions{}, true) })
	again(rest, func(*rand.Rand) { f.take(ctx) })
}

// share works on this process's share of the keys until ctx ends.
func (f *fleet) share(ctx context.Context) {
	s := f.assigned
	var keys []string
	for i := range FleetKeys * f.Machines {
		keys = append(keys, fmt.Sprint(i))
	}
	me := s.register(ctx, assigned, f.Process(), true)
	if me == nil {
		return
	}
	defer s.close(me)
	me.Registration.Update(ctx, func(in *recipes.Instance) { in.EvenShares = true }) // it holds also if the wait ends early
	o := s.rec.Call(history.Op{Kind: judge.Serve, Name: assigned})
	since := o.Call
	o.Result, o.Error = s.outcome(me.RunAssigned(ctx, slices.Values(keys), func(mine context.Context, key string, h *recipes.Held) error {
		name := lockOf(key)
		s.rec.Note(history.Op{Kind: judge.Acquire, Name: name, Fence: h.Fence(), Call: since, Result: history.OK})
		defer s.turn(0, name, h)()
		for ; mine.Err() == nil; sleep(mine, time.Second) {
			s.rec.Note(history.Op{Kind: judge.Tend, Name: name, Fence: h.Fence(), Result: history.OK})
			s.hold(mine, name, 0, h, 0, false)
		}
		return nil
	}))
	s.rec.Return(o)
}

// take waits for one item, and settles it.
func (f *fleet) take(ctx context.Context) {
	q := f.queues
	ds, err := q.jobs.Receive(ctx, 1)
	if result, text := q.outcome(err); result == history.Wrong {
		q.rec.Note(history.Op{Kind: judge.Deliver, Name: "jobs", Result: result, Error: text})
	}
	for _, d := range ds {
		q.delivered("jobs", d)
		o := q.rec.Call(history.Op{Kind: judge.Settle, Name: "jobs", Item: d.Value, Fence: d.Fence()})
		o.Result, o.Error = q.outcome(d.Settle(nil))
		q.rec.Return(o)
	}
}

// afterFaults empties the queue. At the second call all processes have done that, and it records
// what is left.
func (f *fleet) afterFaults(ctx context.Context) error {
	if f.settled {
		return errors.Join(f.registry.afterFaults(ctx), f.assigned.left(ctx))
	}
	f.settled = true
	return f.queues.afterFaults(ctx)
}
