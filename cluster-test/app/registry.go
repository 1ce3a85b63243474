package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	services = 3
	passing  = 4 // clients of a process whose instances come and go
)

// registry: each process offers each service for as long as it lives, and keeps changing its
// metadata; other instances come and go. All look at their copies all the time.
type registry struct {
	*app
	lasting []*offer
}

// An offer is one registration. Its version, in the metadata, only grows, also
// over restarts of the process.
type offer struct {
	*recipes.Registration
	op history.Op // that last said something of it
}

func newRegistry(a *app) use { return &registry{app: a} }

func serviceName(i int) string { return fmt.Sprint("service/", i) }

func versioned(n int64) map[string]string { return map[string]string{"n": strconv.FormatInt(n, 10)} }

func (g *registry) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	each := func(f func(r *rand.Rand)) {
		client := uint64(len(g.lasting)) + 1
		clients.Go(func() {
			for r := rand.New(rand.NewPCG(g.Seed, uint64(g.Life)<<8+client)); ctx.Err() == nil; {
				f(r)
				sleep(ctx, upTo(r, g.Pace))
			}
		})
	}
	for i := range g.some(services) {
		clients.Go(func() { g.watch(ctx, serviceName(i)) })
		// One comes back with the process, the other dies with it.
		for _, id := range []string{g.Node, g.Process()} {
			if o := g.register(context.Background(), serviceName(i), id, true); o != nil {
				g.lasting = append(g.lasting, o)
				each(func(*rand.Rand) { g.update(ctx, o) })
			}
		}
	}
	for i := range g.some(passing) {
		n := 0
		each(func(r *rand.Rand) {
			n++
			o := g.register(ctx, serviceName(r.IntN(g.some(services))), fmt.Sprint(g.Process(), "-", i, "-", n), false)
			if o == nil {
				return
			}
			for range r.IntN(4) {
				g.update(ctx, o)
			}
			g.close(o)
		})
	}
}

// register returns nil if ctx ended first, or a second was over. A lasting one is
// declared at once, and others see it whenever they can.
func (g *registry) register(ctx context.Context, service, id string, lasting bool) *offer {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := &offer{op: history.Op{Kind: judge.Register, Name: service, Item: id, N: int64(g.Life) * 1e6}}
	o.op = g.rec.Call(o.op)
	var err error
	o.Registration, err = g.node.Register(ctx, recipes.Instance{Service: service, ID: id, Addr: "10.0.0.1:80", Metadata: versioned(o.op.N)}, recipes.RegisterOptions{NoWait: lasting})
	if lasting && err == nil {
		if err = o.Wait(ctx); err != nil {
			err = errors.Join(err, recipes.ErrUnknownOutcome) // it goes on
		}
	}
	g.told(o, err)
	if o.Registration == nil {
		return nil
	}
	return o
}

func (g *registry) update(ctx context.Context, o *offer) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o.op = g.rec.Call(history.Op{Kind: judge.Update, Name: o.op.Name, Item: o.op.Item, N: o.op.N + 1})
	g.told(o, o.Update(ctx, func(in *recipes.Instance) { in.Metadata = versioned(o.op.N) }))
}

// close goes on until the instance is gone.
func (g *registry) close(o *offer) {
	o.op = g.rec.Call(history.Op{Kind: judge.Deregister, Name: o.op.Name, Item: o.op.Item, N: o.op.N})
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	g.told(o, o.Close(ctx))
}

func (g *registry) told(o *offer, err error) {
	o.op.Result, o.op.Error = g.outcome(err)
	g.rec.Return(o.op)
}

// watch records what this process's copy shows. It is slower than the changes are,
// so it sees some of them.
func (g *registry) watch(ctx context.Context, service string) {
	for ins, fresh := range g.node.Service(service).Watch(ctx) {
		g.saw(judge.RegistryView, service, ins, fresh)
		sleep(ctx, 50*time.Millisecond)
	}
}

func (g *registry) saw(kind, service string, ins []recipes.Instance, fresh recipes.Freshness) {
	o := history.Op{Kind: kind, Name: service, N: fresh.Revision, Live: fresh.StaleSince.IsZero(), Result: history.OK, Items: items(ins)}
	if fresh.Err != nil {
		o.Error = fresh.Err.Error()
	}
	g.rec.Note(o)
}

func items(ins []recipes.Instance) []string {
	list := make([]string, len(ins))
	for i, in := range ins {
		list[i] = in.ID + "@" + in.Metadata["n"]
	}
	return list
}

// afterFaults waits until what this process offers can be seen and what died is gone,
// and then for its copies to be what the cluster has.
func (g *registry) afterFaults(ctx context.Context) error {
	for _, o := range g.lasting {
		if err := o.Wait(ctx); err != nil {
			return err
		}
	}
	sleep(ctx, TTL+time.Second)
	for i := range g.some(services) {
		s := g.node.Service(serviceName(i))
		for {
			info, err := s.Info(ctx)
			if err != nil {
				return err
			}
			ins, fresh := s.List()
			if slices.Equal(items(ins), items(info.Instances)) {
				g.saw(judge.FinalView, serviceName(i), ins, fresh)
				break
			}
			if ctx.Err() != nil {
				return errors.New("the copy is not what the cluster has")
			}
			sleep(ctx, 10*time.Millisecond)
		}
	}
	return nil
}
