// Package overload measures what a flood of puts does to three nodes, and to three stock
// etcd members under the same limits. Each machine has a member and its programs, a share
// of a processor, and a disk whose syncs take a set time. Leases have the default TTL.
//
// Each side is flooded relative to its own capacity, so the ratios can be compared but the rates cannot.
package overload

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// Bench has the flags of the bench.
type Bench struct {
	share float64
	lasts time.Duration
}

// Flags adds them to f.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.Float64Var(&b.share, "cpu", 0.25, "the `share` of a processor that each machine has; 0 = no limit")
	f.DurationVar(&b.lasts, "for", 15*time.Second, "how long the flood lasts")
}

// Run measures both sides. A row's baseline is the same figure of stock etcd.
func (b *Bench) Run(ctx context.Context, _ func(format string, args ...any)) ([]figure.Row, error) {
	if (b.share != 0 && b.share < 0.05) || b.lasts <= 0 {
		return nil, errors.New("--cpu must be 0 or at least 0.05, and --for must be positive")
	}
	rows, err := b.measure(ctx, false)
	if err != nil {
		return nil, err
	}
	stock, err := b.measure(ctx, true)
	if err != nil {
		return rows, fmt.Errorf("stock etcd: %w", err)
	}
	for i := range rows {
		rows[i] = rows[i].Beside(stock[i].Value)
	}
	return rows, nil
}

// measure finds the capacity of one side, and then offers ten times as many puts.
func (b *Bench) measure(ctx context.Context, stock bool) ([]figure.Row, error) {
	steady, err := b.flood(ctx, stock, flood{Lasts: max(b.lasts/2, deadline)})
	if err != nil {
		return nil, err
	}
	capacity := steady.rate()
	if capacity == 0 {
		return nil, errors.New("no put succeeded, so the capacity is unknown")
	}
	f, err := b.flood(ctx, stock, flood{Rate: 10 * capacity, Lasts: b.lasts})
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.Print("the capacity", capacity, "/s"),
		figure.AtLeast("at 10 ×: good calls, against the capacity", f.rate()/capacity, "×", 0.7, ""),
		figure.Print("at 10 ×: calls that the program could begin", float64(f.offered())/b.lasts.Seconds()/capacity, "×"),
		figure.AtMost("leases that other programs lost", float64(steady.lost+f.lost), "leases", 0, ""),
		figure.Print("calls that were refused at once", float64(f.Refused), "calls"),
		figure.AtMost("failed calls that say no majority", float64(f.Majority), "calls", 0, ""),
	}, nil
}

// recovery is how long a cluster may take to recover before the lost leases are counted anyway.
const recovery = 40 * time.Second

// flooded is the outcome of one flood.
type flooded struct {
	tally
	lost int64 // leases of other programs
}

// flood lets one program on a follower of a new cluster make the calls, while two other programs on each machine hold locks.
func (b *Bench) flood(ctx context.Context, stock bool, f flood) (r flooded, err error) {
	t, err := form(ctx, stock, limits{share: b.share, syncs: 5 * time.Millisecond, holders: 6})
	defer func() { err = errors.Join(err, t.close()) }()
	if err != nil {
		return r, err
	}
	m, err := t.find(ctx, false)
	if err != nil {
		return r, err
	}
	s, err := m.ask(ctx, order{Flood: &f})
	if err != nil {
		return r, err
	}
	r.tally = s.Flood
	if _, _, err := t.calm(ctx, recovery); err != nil {
		return r, err
	}
	r.lost, err = t.lost(ctx)
	return r, err
}
