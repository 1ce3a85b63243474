// Package recipes measures the recipes side by side with etcd's own, which are
// client/v3/concurrency: three nodes in this
// process, which are members over mutual TLS, and for both sides the same
// clients in process, whose watches cannot hang each other as those of etcd's own
// in-process client do. The files are in memory.
//
// Both sides work in turns, warm, on sessions that stay; between the turns a raw
// put is measured, which is one round of consensus. A ratio is the median of the ratios of
// neighbouring turns, so that other work on the machine affects both alike.
package recipes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// A Bench is this benchmark with its flags.
type Bench struct {
	only  pattern
	turn  time.Duration // how long a side works before it is the other's turn
	turns int           // of each side
	dir   string        // for profiles; empty for none
	other string        // who the other side is
	syncs time.Duration // that the disk of this process takes, see [Disks]; 0: no disk is waited for
	say   func(format string, args ...any)
}

// Flags adds the flags of this benchmark.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.Var(&b.only, "only", "measure only the rows whose part matches this `regexp`")
	f.DurationVar(&b.turn, "turn", 10*time.Second, "`time` that each side works before it is the other's turn")
	f.StringVar(&b.dir, "profile", "", "write profiles of each of our own turns into this `directory`")
	f.IntVar(&b.turns, "turns", 3, "`number` of turns of each side")
}

// pattern is a flag that is a regular expression; none matches everything.
type pattern struct{ *regexp.Regexp }

func (p *pattern) Set(s string) (err error) {
	p.Regexp, err = regexp.Compile(s)
	return err
}

func (p *pattern) String() string {
	if p.Regexp == nil {
		return ""
	}
	return p.Regexp.String()
}

// A part measures some rows on a cluster of its own.
type part struct {
	name string
	run  func(context.Context, *Bench, *cluster) ([]figure.Row, error)
}

var parts = []part{
	{"lock, 3 contenders", handOver(3, 0, 20)},
	{"lock, 3 contenders, held for 10 ms", handOver(3, 10*time.Millisecond, 2)},
	{"lock, 3 contenders, held for 50 ms", handOver(3, 50*time.Millisecond, 0.85)},
	{"lock, 48 contenders", handOverAllocations},
	{"lock, free", freeLock},
	{"lock, free, stock etcd", freeLockOnStock},
	{"election", elections},
	{"transactions, separate rows", increments(false, 0.8)},
	{"transactions, by hand", incrementsByHand},
	{"transactions, one row", increments(true, 1.2)},
	{"transactions, lists", listings},
	{"coalescing jobs", coalescing},
}

// Run measures all parts, or those that --only names. What cannot be measured is
// a row that says so, and an error.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	return b.measureAll(ctx, say, parts)
}

func (b *Bench) measureAll(ctx context.Context, say func(format string, args ...any), parts []part) ([]figure.Row, error) {
	b.say, b.other = say, "etcd's"
	if b.turn < time.Millisecond || b.turns < 1 {
		return nil, errors.New("--turn and --turns must be positive")
	}
	var rows []figure.Row
	var errs []error
	for _, p := range parts {
		if b.only.Regexp != nil && !b.only.MatchString(p.name) {
			continue
		}
		start := time.Now()
		got, err := b.measure(ctx, p)
		if b.syncs > 0 {
			got = b.onDisk(p.name, got)
		}
		if ctx.Err() != nil {
			return rows, context.Cause(ctx)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("measure %s: %w", p.name, err))
			say("%s: not measured: %v", p.name, err)
			got = append(got, figure.Row{Name: p.name + ": not measured", Unit: "rows", Target: "measured"})
		}
		say("%s: %.1f s", p.name, time.Since(start).Seconds())
		rows = append(rows, got...)
	}
	if rows == nil {
		return nil, fmt.Errorf("--only %v names none of the parts: %v", b.only.String(), partNames(parts))
	}
	return rows, errors.Join(errs...)
}

func partNames(parts []part) (all []string) {
	for _, p := range parts {
		all = append(all, fmt.Sprintf("%q", p.name))
	}
	return all
}

// measure runs one part on a new cluster: what others left in a store, and in
// the process, would slow it down.
func (b *Bench) measure(ctx context.Context, p part) (rows []figure.Row, err error) {
	t, err := startCluster(ctx)
	if err != nil {
		return nil, fmt.Errorf("start three nodes: %w", err)
	}
	defer func() { err = errors.Join(err, t.close()) }()
	return p.run(ctx, b, t)
}
