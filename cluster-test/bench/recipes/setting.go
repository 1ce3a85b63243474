package recipes

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes/setting"
)

// limits is what all settings here hold.
type limits struct {
	N    int
	Name string
}

// loads takes a thousand loads at a time, since one is faster than reading the clock.
func loads(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const batch = 1000
	s := setting.New(t.nodes[0], "load", limits{})
	if _, err := s.Set(ctx, limits{N: 1, Name: "eu"}); err != nil {
		return nil, err
	}
	sum, n := 0, 0
	load := func() {
		sum += s.Load().N
		n++
	}
	var each []time.Duration
	for end := time.Now().Add(b.turn / 10); time.Now().Before(end); {
		start := time.Now()
		for range batch {
			load()
		}
		each = append(each, time.Since(start))
	}
	// A whole number: the members' own allocations are far fewer than one per call.
	allocs := testing.AllocsPerRun(1_000_000, load)
	if sum != n {
		return nil, errors.New("a load returned another value than the one that was set")
	}
	return []figure.Row{
		figure.AtMost("Setting.Load", float64(figure.Quantile(each, 0.5))/batch, "ns", 20, "p50"),
		figure.AtMost("Setting.Load, allocations", allocs, "a load", 0, ""),
	}, nil
}

// changes takes the time from the call of Set on one node until another has seen the
// change: by the setting, and by a raw watch of its key. The second comparison is with
// a hand-written setting, which is a put and a watch. It has no versions, and so no
// need to read the present one before it writes.
func changes(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const (
		what = "change of a setting → seen on another node"
		own  = "/bench/setting"
	)
	s, there := setting.New(t.nodes[0], "change", limits{}), setting.New(t.nodes[1], "change", limits{})
	set := func(ctx context.Context, n int) error {
		_, err := s.Set(ctx, limits{N: n, Name: "eu"})
		return err
	}
	put := func(ctx context.Context, _ int) error {
		_, err := t.etcd(0).Put(ctx, own, job)
		return err
	}
	ours := seenElsewhere(set, func(ctx context.Context, saw func(int)) {
		for v := range there.Watch(ctx) {
			saw(v.Value.N)
		}
	})
	raw := func(key string) func(context.Context, func(int)) {
		return func(ctx context.Context, saw func(int)) {
			n := 0
			for r := range t.etcd(1).Watch(ctx, key, clientv3.WithCreatedNotify()) {
				n += len(r.Events)
				saw(n)
			}
		}
	}
	pairs, err := b.compare(ctx, t, what, ours, seenElsewhere(set, raw("/quorate/v1/set/change/now")))
	if err != nil {
		return nil, err
	}
	byHand, err := b.compare(ctx, t, what+", and a put", ours, seenElsewhere(put, raw(own)))
	if err != nil {
		return nil, err
	}
	p50 := func(w work) float64 { return w.quantile(0.5) }
	return []figure.Row{
		within(what+", beside a raw watch", pairs, p50, "ms", 1.2, "p50"),
		latency(what+", beside a raw watch", pairs, 0.99),
		latency(what+", beside a put and a raw watch", byHand, 0.5),
		rounds(what+", beside a put and a raw watch", byHand, 0),
	}, nil
}

// seenElsewhere makes one change after the other, from 1 on, each after watch has reported the one
// before. The first report of watch only shows that it is ready.
func seenElsewhere(change func(ctx context.Context, n int) error, watch func(ctx context.Context, saw func(n int))) side {
	const warm = 20
	type sight struct {
		n  int
		at time.Time
	}
	return func(ctx context.Context, d time.Duration) (w work, err error) {
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		seen := make(chan sight)
		wg.Go(func() {
			watch(ctx, func(n int) {
				select {
				case seen <- sight{n, time.Now()}:
				case <-ctx.Done():
				}
			})
		})
		next := func() (sight, error) {
			select {
			case s := <-seen:
				return s, nil
			case <-time.After(patience):
				return sight{}, errors.New("a change was never seen")
			}
		}
		if _, err := next(); err != nil {
			return w, err
		}
		begin := time.Now()
		for n := 1; w.took < d || w.n == 0; n++ {
			start := time.Now()
			if err := change(ctx, n); err != nil {
				return w, err
			}
			s, err := next()
			for err == nil && s.n != n {
				s, err = next()
			}
			if err != nil {
				return w, err
			}
			if n > warm {
				w.n++
				w.each = append(w.each, s.at.Sub(start))
			}
			w.took = time.Since(begin)
		}
		return w, nil
	}
}
