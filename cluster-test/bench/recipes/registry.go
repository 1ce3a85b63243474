package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes"
)

// register makes n instances known, spread over the nodes, and returns when the
// first node's copy has them all.
func (t *trio) register(ctx context.Context, service string, n int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := together(64, n, func(i int) error {
		in := recipes.Instance{Service: service, ID: fmt.Sprintf("i%05d", i), Addr: fmt.Sprintf("10.0.%d.%d:80", i>>8, i&255)}
		_, err := t.nodes[i%len(t.nodes)].Register(ctx, in)
		return err
	})
	if err != nil {
		return fmt.Errorf("register %d instances: %w", n, err)
	}
	for all, fresh := range t.nodes[0].Service(service).Watch(ctx) {
		if len(all) == n && fresh.Err == nil {
			return nil
		}
	}
	return fmt.Errorf("see %d instances: %w", n, ctx.Err())
}

// picks takes a thousand picks at a time, since one is faster than reading the clock, by each
// policy; the slowest counts.
func picks(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const batch = 1000
	var rows []figure.Row
	for _, n := range []int{1, 100, 10_000} {
		name := fmt.Sprint("of-", n)
		if err := t.register(ctx, name, n); err != nil {
			return nil, err
		}
		s := t.nodes[0].Service(name)
		slowest, allocs := 0.0, 0.0
		for _, p := range []recipes.Policy{recipes.RoundRobin, recipes.Random, recipes.Weighted, recipes.LeastLoaded} {
			var err error
			pick := func() {
				got, e := s.Pick(p)
				if e != nil {
					err = e
				}
				got.Done()
			}
			var each []time.Duration
			for end := time.Now().Add(b.turn / 10); time.Now().Before(end); {
				start := time.Now()
				for range batch {
					pick()
				}
				each = append(each, time.Since(start))
			}
			slowest = max(slowest, float64(figure.Quantile(each, 0.5))/batch)
			// A whole number: the members' own allocations are far fewer than one per call.
			allocs = max(allocs, testing.AllocsPerRun(1_000_000, pick))
			if err != nil {
				return nil, err
			}
		}
		what := fmt.Sprintf("Service.Pick of %d, slowest policy", n)
		rows = append(rows, figure.AtMost(what, slowest, "ns", 100, "p50"), figure.AtMost(what+", allocations", allocs, "a pick", 0, ""))
	}
	return rows, nil
}

// instances changes one instance of ten again and again and waits until each
// reader has seen it: one on every node, then 1,000 on one of them.
func instances(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	if err := t.register(ctx, "seen", 9); err != nil {
		return nil, err
	}
	r, err := t.nodes[0].Register(ctx, recipes.Instance{Service: "seen", ID: "changing", Addr: "10.0.0.1:80"})
	if err != nil {
		return nil, err
	}
	everywhere, err := seen(ctx, r, t.nodes0(), b.turn)
	if err != nil {
		return nil, err
	}
	watchers := figure.Watchers()
	var same []*recipes.Service
	for range 1000 {
		same = append(same, t.nodes[1].Service("seen"))
	}
	local, err := seen(ctx, r, same, b.turn)
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.Print("change of an instance seen on all nodes, p50", figure.Milliseconds(figure.Quantile(everywhere.each, 0.5)), "ms"),
		figure.AtMost("change of an instance seen on all nodes", figure.Milliseconds(figure.Quantile(everywhere.each, 0.99)), "ms", 20, "p99"),
		figure.Print("change of an instance seen by 1,000 local subscribers, p99", figure.Milliseconds(figure.Quantile(local.each, 0.99)), "ms"),
		figure.AtMost("watches of 1,000 local subscribers", 1+local.watchers-watchers, "watches", 1, ""),
	}, nil
}

// nodes0 is the service "seen" on each node.
func (t *trio) nodes0() (all []*recipes.Service) {
	for _, n := range t.nodes {
		all = append(all, n.Service("seen"))
	}
	return all
}

// sight is how long changes took to be seen by all readers.
type sight struct {
	each     []time.Duration
	watchers float64 // while all read
}

func seen(ctx context.Context, r *recipes.Registration, readers []*recipes.Service, d time.Duration) (sight, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	saw := make(chan int, len(readers))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, s := range readers {
		wg.Go(func() {
			for all := range s.Watch(ctx) {
				for _, in := range all {
					if n, err := strconv.Atoi(in.Metadata["n"]); err == nil {
						select {
						case saw <- n:
						case <-ctx.Done():
						}
					}
				}
			}
		})
	}
	var out sight
	begin := time.Now()
	for n := 1; time.Since(begin) < d; n++ {
		start := time.Now()
		if err := r.Update(ctx, func(in *recipes.Instance) { in.Metadata = map[string]string{"n": strconv.Itoa(n)} }); err != nil {
			return out, err
		}
		for left := len(readers); left > 0; {
			select {
			case got := <-saw:
				if got == n {
					left--
				}
			case <-time.After(patience):
				return out, errors.New("a change was not seen by all")
			}
		}
		if n > 10 { // warm
			out.each = append(out.each, time.Since(start))
		}
	}
	out.watchers = figure.Watchers()
	return out, nil
}
