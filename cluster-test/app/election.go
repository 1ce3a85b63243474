package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	electionNames   = 30 // for those who lead for a moment
	electionClients = 8  // in each process
	longElections   = 6  // for those who lead for long, under Run, and who are observed

	stepDownPause = time.Second // for which Run does not campaign after a Transfer
)

// elections: a few candidates of each process lead for a moment; others campaign for as long as the
// program runs, and resign when another should lead.
type elections struct {
	*app
	campaigns atomic.Int64
}

func newElections(a *app) use { return &elections{app: a} }

func electionName(i int) string { return fmt.Sprint("election/", i) }

func (e *elections) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range e.some(electionClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(e.Seed, uint64(e.Life*electionClients+i)))
			for ctx.Err() == nil {
				e.once(ctx, i, r)
				sleep(ctx, upTo(r, e.Pace))
			}
		})
	}
	for i := range e.some(longElections) {
		name := electionName(e.some(electionNames) + i)
		clients.Go(func() { e.stand(ctx, e.some(electionClients)+i, name) })
		clients.Go(func() { e.observe(ctx, e.some(electionClients)+e.some(longElections)+i, name) })
	}
}

// value names one campaign of one candidate.
func (e *elections) value() string { return fmt.Sprint(e.Process(), "/", e.campaigns.Add(1)) }

// once campaigns one time, and may proclaim another value while it leads.
func (e *elections) once(ctx context.Context, client int, r *rand.Rand) {
	name := electionName(r.IntN(e.some(electionNames)))
	wait, cancel := context.WithTimeout(ctx, 100*time.Millisecond+upTo(r, time.Second))
	defer cancel()
	o := e.rec.Call(history.Op{Client: client, Kind: judge.Acquire, Name: name, Item: e.value()})
	l, err := e.node.Election(name, recipes.ElectionOptions{Priority: r.IntN(2)}).Campaign(wait, o.Item)
	o.Result, o.Error = e.outcome(err)
	if err != nil {
		e.rec.Return(o)
		return
	}
	o.Fence = l.Fence()
	e.rec.Return(o)
	e.hold(ctx, name, client, l.Held, 0, r.IntN(2) == 0)
	if r.IntN(4) == 0 {
		e.proclaim(ctx, l, o.Item)
	}
	e.release(name, client, l.Held)
}

func (e *elections) proclaim(ctx context.Context, l *recipes.Leadership, value string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := l.Proclaim(ctx, value+" again"); err != nil && !errors.Is(err, recipes.ErrReleased) {
		if result, text := e.outcome(err); result == history.Wrong {
			e.rec.Note(history.Op{Kind: judge.Observe, Result: result, Error: text})
		}
	}
}

// stand campaigns again and again until ctx ends. Half of the terms end because
// the leader hands over to another candidate.
func (e *elections) stand(ctx context.Context, client int, name string) {
	r := rand.New(rand.NewPCG(e.Seed, uint64(e.Life*100+client)))
	value := e.value()
	var options recipes.ElectionOptions
	if e.Short {
		options.TTL = shortTTL(0)
	}
	campaign := history.Op{Client: client, Kind: judge.Acquire, Name: name, Item: value, N: int64(cmp.Or(options.TTL, TTL))}
	o := e.rec.Call(campaign)
	steppedDown := false
	err := e.node.Election(name, options).Run(ctx, value, func(mine context.Context, l *recipes.Leadership) error {
		if steppedDown {
			o.Call += int64(stepDownPause) // only then did it campaign
		}
		o.Result, o.Fence = history.OK, l.Fence()
		e.rec.Return(o)
		defer e.turn(client, name, l.Held)()
		late, end := context.WithCancel(ctx) // a callback that went on for longer would be a fault, with a problem of its own
		defer end()
		defer context.AfterFunc(mine, func() { sleep(late, 20*time.Second); end() })()
		e.hold(late, name, client, l.Held, upTo(r, e.rest(2*TTL)), r.IntN(2) == 0)
		if r.IntN(2) == 0 {
			if err := l.Transfer(mine, ""); err != nil {
				if result, text := e.outcome(err); result == history.Wrong {
					e.rec.Note(history.Op{Kind: judge.Observe, Result: result, Error: text})
				}
			}
		}
		steppedDown = errors.Is(context.Cause(mine), recipes.ErrReleased)
		o = e.rec.Call(campaign)
		return nil
	})
	o.Result, o.Error = e.outcome(err)
	e.rec.Return(o)
}

// observe records who leads, as this process is told.
func (e *elections) observe(ctx context.Context, client int, name string) {
	for c, err := range e.node.Election(name).Observe(ctx) {
		o := history.Op{Client: client, Kind: judge.Observe, Name: name, Fence: c.Fence, Item: c.Value, Result: history.OK}
		if err != nil {
			o.Result, o.Error = e.outcome(err)
		}
		e.rec.Note(o)
	}
}

// afterFaults checks that everybody can lead.
func (e *elections) afterFaults(ctx context.Context) error {
	for i := range e.some(electionNames) + e.some(longElections) {
		l, err := e.node.Election(electionName(i)).Campaign(ctx, e.value())
		if err != nil {
			return err
		}
		if err := l.Resign(ctx); err != nil {
			return err
		}
	}
	return nil
}
