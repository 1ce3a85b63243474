package recipes

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// A side is one way of doing what is measured. Each call works for about d, and
// says itself what that cost if it did something else as well.
type side func(ctx context.Context, d time.Duration) (work, error)

// work is what a side did in one turn.
type work struct {
	n    int             // operations
	took time.Duration   // for all of them
	each []time.Duration // latencies, of as many as have one

	cost       cost // of them
	goroutines int  // more than before, in the middle of the turn
}

// cost is what the whole process has spent, the members in it too.
type cost struct {
	allocs    float64
	processor time.Duration
}

func (c *cost) add(ctx context.Context, f func() error) error {
	if r, ok := ctx.Value(recording{}).(*recorder); ok {
		f = r.recorded(f)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	used := figure.OwnProcessorTime()
	err := f()
	c.processor += figure.OwnProcessorTime() - used
	runtime.ReadMemStats(&after)
	c.allocs += float64(after.Mallocs - before.Mallocs)
	return err
}

func (w work) allocs() float64 { return w.cost.allocs / float64(w.n) }
func (w work) processor() float64 {
	return figure.Milliseconds(w.cost.processor) / float64(w.n)
}
func (w work) rate() float64 { return float64(w.n) / w.took.Seconds() }
func (w work) quantile(q float64) float64 {
	return figure.Milliseconds(figure.Quantile(w.each, q))
}

// A pair is two turns beside each other, and a round of consensus just before.
type pair struct {
	round        float64 // ms
	ours, theirs work
}

// compare lets both sides work in turns; each begins every other time.
func (b *Bench) compare(ctx context.Context, t *cluster, what string, ours, theirs side) ([]pair, error) {
	var pairs []pair
	for i := range b.turns {
		round, err := t.round(ctx)
		if err != nil {
			return nil, err
		}
		p := pair{round: figure.Milliseconds(round)}
		order := []struct {
			name string
			side side
			work *work
		}{{"ours", ours, &p.ours}, {b.other, theirs, &p.theirs}}
		if i%2 == 1 {
			order[0], order[1] = order[1], order[0]
		}
		for _, o := range order {
			turn := b.take
			if o.work == &p.ours {
				turn = b.own(fmt.Sprintf("%s, %d", what, i+1))
			}
			if *o.work, err = turn(ctx, o.side); err != nil {
				return nil, fmt.Errorf("%s: %w", o.name, err)
			}
		}
		b.say("%s, turn %d of %d: ours %s, %s %s; a put %.3g ms", what, i+1, b.turns, p.ours, b.other, p.theirs, p.round)
		pairs = append(pairs, p)
	}
	return pairs, nil
}

func (w work) String() string {
	s := fmt.Sprintf("%.0f/s, %.3g ms of processor", w.rate(), w.processor())
	if len(w.each) > 0 {
		s += fmt.Sprintf(", p50 %.3g ms", w.quantile(0.5))
	}
	return s
}

// take gives a side its turn, on a heap without the other's garbage.
func (b *Bench) take(ctx context.Context, s side) (work, error) {
	runtime.GC()
	idle := runtime.NumGoroutine()
	busy := 0
	look := time.AfterFunc(b.turn/2, func() { busy = runtime.NumGoroutine() - 1 })
	var all cost
	var w work
	err := all.add(ctx, func() (err error) {
		w, err = s(ctx, b.turn)
		return err
	})
	switch {
	case err != nil:
		return w, err
	case w.n == 0:
		return w, fmt.Errorf("nothing was done in %v", b.turn)
	case w.cost == cost{}:
		w.cost = all
	}
	if !look.Stop() {
		w.goroutines = max(0, busy-idle)
	}
	return w, nil
}

// own is like take, for one of our turns. If profiles are wanted, it writes them under that name.
func (b *Bench) own(name string) func(context.Context, side) (work, error) {
	if b.dir == "" {
		return b.take
	}
	return func(ctx context.Context, s side) (work, error) {
		return b.take(context.WithValue(ctx, recording{}, &recorder{path: filepath.Join(b.dir, name)}), s)
	}
}

// together calls f for 0 to n-1, from so many goroutines, until one fails.
func together(goroutines, n int, f func(i int) error) error {
	errs := make([]error, goroutines)
	var next atomic.Int64
	var wg sync.WaitGroup
	for g := range errs {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && errs[g] == nil; i = int(next.Add(1)) - 1 {
				errs[g] = f(i)
				if errs[g] != nil {
					next.Store(int64(n))
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// median is the median of one figure over all pairs.
func median(pairs []pair, f func(p pair) float64) float64 {
	var values []float64
	for _, p := range pairs {
		values = append(values, f(p))
	}
	return figure.Median(values)
}

// rates is the row that compares how much is done in a second; limit is how many
// times more it must be, and 0 means none.
func rates(name string, pairs []pair, limit float64) figure.Row {
	ours, theirs := median(pairs, func(p pair) float64 { return p.ours.rate() }), median(pairs, func(p pair) float64 { return p.theirs.rate() })
	ratio := median(pairs, func(p pair) float64 { return p.ours.rate() / p.theirs.rate() })
	r := figure.Ahead(name, ours, theirs, ratio, "/s", limit, "")
	if limit == 0 {
		r.Target = ""
	}
	return r
}

// latency is a row of both sides' latency, in milliseconds.
func latency(name string, pairs []pair, q float64) figure.Row {
	return figure.Print(fmt.Sprintf("%s, p%.0f", name, 100*q), median(pairs, func(p pair) float64 { return p.ours.quantile(q) }), "ms").
		Beside(median(pairs, func(p pair) float64 { return p.theirs.quantile(q) }))
}

// rounds compares the median latency with a round of consensus.
func rounds(name string, pairs []pair) figure.Row {
	ours := median(pairs, func(p pair) float64 { return p.ours.quantile(0.5) / p.round })
	r := figure.Print(name+", in rounds of consensus", ours, "rounds")
	return r.Beside(median(pairs, func(p pair) float64 { return p.theirs.quantile(0.5) / p.round }))
}

// costs are the rows that every comparison ends with.
func costs(name string, pairs []pair) []figure.Row {
	return []figure.Row{
		figure.Print(name+": a raw put, p50", median(pairs, func(p pair) float64 { return p.round }), "ms"),
		figure.Print(name+": processor time, members included", median(pairs, func(p pair) float64 { return p.ours.processor() }), "ms an operation").
			Beside(median(pairs, func(p pair) float64 { return p.theirs.processor() })),
		figure.Print(name+": allocations, members included", median(pairs, func(p pair) float64 { return p.ours.allocs() }), "an operation").
			Beside(median(pairs, func(p pair) float64 { return p.theirs.allocs() })),
		figure.Print(name+": goroutines more than idle", median(pairs, func(p pair) float64 { return float64(p.ours.goroutines) }), "goroutines").
			Beside(median(pairs, func(p pair) float64 { return float64(p.theirs.goroutines) })),
	}
}

// within is the row that compares a figure for which less is better: ours may be limit times theirs
// at most.
func within(name string, pairs []pair, f func(work) float64, unit string, limit float64, note string) figure.Row {
	return figure.Within(name, median(pairs, func(p pair) float64 { return f(p.ours) }), median(pairs, func(p pair) float64 { return f(p.theirs) }),
		median(pairs, func(p pair) float64 { return f(p.ours) / f(p.theirs) }), unit, limit, note)
}
