// Package overload measures what floods, slow disks and stalls do to three nodes, and to three stock
// etcd members under the same limits. Each machine is a process with a member and its programs, a share
// of a processor, and a disk whose syncs take a set time. Leases have the default TTL.
//
// Each side is flooded relative to its own capacity, so the ratios can be compared but the rates cannot.
package overload

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/bench/fleet"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// Bench has the flags of the bench.
type Bench struct {
	only         string
	profiles     string
	short, stock bool
	share        float64
	lasts        time.Duration
	say          func(format string, args ...any)
}

// Flags adds them to f.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.StringVar(&b.only, "only", "", "measure only the parts whose name matches this `regexp`")
	f.StringVar(&b.profiles, "profile", "", "write a profile of each flooding process of ours into this `directory`")
	f.BoolVar(&b.short, "short", false, "a look in three minutes: floods of 3 s, 150 sessions, no served machines, and stock etcd for puts alone")
	f.BoolVar(&b.stock, "stock", true, "measure stock etcd too")
	f.Float64Var(&b.share, "cpu", 0.25, "the `share` of a processor that each machine has in a flood; 0 = no limit")
	f.DurationVar(&b.lasts, "for", 0, "how long each flood and each slow disk lasts; 0 = 15 s, which is longer than a lease")
}

// A part measures its rows for one side.
type part struct {
	name    string
	stock   bool // stock etcd can be measured too
	measure func(ctx context.Context, stock bool) ([]figure.Row, error)
}

func (b *Bench) parts() (all []part) {
	for i, k := range kinds {
		all = append(all, part{"flood of " + k.name, k.stock != nil && (!b.short || i == 0), b.floods(i)})
	}
	all = append(all, part{"one slow disk", !b.short, b.slowDisk}, part{"stall, 150 sessions", !b.short, b.stall(150)})
	if b.short {
		return all
	}
	return append(all, part{"stall, 1000 sessions", true, b.stall(1000)}, part{"served", false, func(ctx context.Context, _ bool) ([]figure.Row, error) {
		return fleet.Crowds(ctx, b.say)
	}})
}

// Run measures all parts, in about half an hour. A row's baseline is the same figure of stock etcd.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	only, err := regexp.Compile(b.only)
	if err != nil {
		return nil, fmt.Errorf("--only: %w", err)
	}
	if b.share < 0 || b.share > 0 && b.share < 0.05 || b.lasts < 0 {
		return nil, errors.New("--cpu must be 0 or at least 0.05, and --for must not be negative")
	}
	if b.say = say; b.lasts == 0 {
		b.lasts = either(b.short, 3*time.Second, 15*time.Second)
	}
	var names []string
	for _, p := range b.parts() {
		if names = append(names, p.name); !only.MatchString(p.name) {
			continue
		}
		began := time.Now()
		ours, failed := p.measure(ctx, false)
		if failed == nil && p.stock && b.stock {
			var theirs []figure.Row
			theirs, failed = p.measure(ctx, true)
			for i := range min(len(ours), len(theirs)) {
				ours[i] = ours[i].Beside(theirs[i].Value)
			}
		}
		if rows = append(rows, ours...); ctx.Err() != nil {
			return rows, context.Cause(ctx)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("measure %s: %w", p.name, failed))
			rows = append(rows, figure.Row{Name: p.name + ": not measured", Unit: "rows", Target: "measured"})
		}
		say("%s: %.0f s, load %s", p.name, time.Since(began).Seconds(), figure.Load())
	}
	if rows == nil {
		return nil, fmt.Errorf("--only %s names none of the parts: %q", b.only, names)
	}
	return rows, err
}

func either[T any](first bool, a, b T) T {
	if first {
		return a
	}
	return b
}

// recovery is how long a cluster may take to calm down before the bench goes on without that.
func (b *Bench) recovery() time.Duration { return either(b.short, 5*time.Second, 40*time.Second) }

// A flooded cluster's figures.
type flooded struct {
	tally
	mib  float64 // the most memory that a machine had
	lost int64   // leases of other programs
}

// flood lets one program on a follower of a new cluster make the calls, while two other programs on each
// machine hold locks. In a cluster that had other floods before, their data would count as this one's memory.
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
	if b.profiles != "" && !stock {
		if err := os.MkdirAll(b.profiles, 0o755); err != nil {
			return r, err
		}
		f.Profile = filepath.Join(b.profiles, fmt.Sprintf("%s-%.0f.pprof", kinds[f.Kind].name, f.Rate))
	}
	if r.mib, err = t.peak(ctx, func() error {
		s, err := m.ask(ctx, order{Flood: &f})
		r.tally = s.Flood
		return err
	}); err != nil {
		return r, err
	}
	if f.Rate == 0 && r.Good == 0 {
		return r, m.Explain(errors.New("the capacity is unknown"))
	}
	if _, _, err := t.calm(ctx, b.recovery()); err != nil {
		return r, err
	}
	r.lost, err = t.lost(ctx)
	return r, err
}

// floods measures the capacity, and then offers multiples of it.
func (b *Bench) floods(kind int) func(context.Context, bool) ([]figure.Row, error) {
	return func(ctx context.Context, stock bool) (rows []figure.Row, err error) {
		all, err := b.flood(ctx, stock, flood{Kind: kind, Lasts: max(b.lasts/2, deadline)})
		if err != nil {
			return nil, err
		}
		name, capacity, lost := kinds[kind].name, all.rate(), all.lost
		rows, all = append(rows, figure.Print(name+": the capacity", capacity, "/s")), flooded{}
		memory := map[float64]float64{}
		for _, times := range either(b.short && kind > 0, []float64{10}, []float64{1, 2, 10}) {
			f, err := b.flood(ctx, stock, flood{Kind: kind, Rate: times * capacity, Lasts: b.lasts})
			if err != nil {
				return nil, err
			}
			memory[times], lost = f.mib, lost+f.lost
			b.say("%s, %s, %v ×: %+v, %.0f MiB", name, either(stock, "stock", "ours"), times, f.tally, f.mib)
			if all.Refused, all.Failed, all.Majority = all.Refused+f.Refused, all.Failed+f.Failed, all.Majority+f.Majority; times > 1 {
				at := fmt.Sprintf("%s at %v ×: ", name, times)
				rows = append(rows, figure.AtLeast(at+"good calls, against the capacity", f.rate()/capacity, "×", 0.8, ""),
					figure.Print(at+"calls that the program could begin", float64(f.offered())/b.lasts.Seconds()/capacity, "×"))
			}
		}
		refused := 100.0
		if all.Refused+all.Failed > 0 {
			refused = 100 * float64(all.Refused) / float64(all.Refused+all.Failed)
		}
		rows = append(rows, figure.AtMost(name+": leases that other programs lost", float64(lost), "leases", 0, ""),
			figure.AtLeast(name+": failed calls that were refused at once", refused, "%", 80, ""),
			figure.AtMost(name+": failed calls that say no majority", float64(all.Majority), "calls", 0, ""))
		if memory[1] > 0 {
			rows = append(rows, figure.AtMost(name+": memory of the largest node at 10 ×, against 1 ×", memory[10]/memory[1], "×", 2, ""))
		}
		return rows, err
	}
}

// peak is the most memory that a machine has while do runs, without the pages of its database file.
func (t *trio) peak(ctx context.Context, do func() error) (mib float64, err error) {
	ctx, stop := context.WithCancel(ctx)
	var looking sync.WaitGroup
	looking.Go(func() {
		for wait.Sleep(ctx, 100*time.Millisecond) {
			for _, m := range t.machines {
				now, _ := figure.AnonymousMiB(m.Pid()) // do reports a machine that has ended
				mib = max(mib, now)
			}
		}
	})
	err = do()
	stop()
	looking.Wait()
	return mib, err
}

// slowDisk slows down the disk of a follower, and then that of the leader, under a light load of locks.
func (b *Bench) slowDisk(ctx context.Context, stock bool) (rows []figure.Row, err error) {
	const quick = 2 * time.Millisecond
	locks := slices.IndexFunc(kinds, func(k kind) bool { return k.name == "locks" })
	t, err := form(ctx, stock, limits{syncs: quick, holders: 6})
	defer func() { err = errors.Join(err, t.close()) }()
	if err != nil {
		return nil, err
	}
	var before int64
	for _, slow := range []struct {
		name  string
		leads bool
		syncs time.Duration
	}{{"a follower's syncs take 2 s", false, 2 * time.Second}, {"the leader's syncs take 0.5 s", true, 500 * time.Millisecond}} {
		m, err := t.find(ctx, slow.leads)
		if err != nil {
			return nil, err
		}
		m.disk.Set(slow.syncs)
		all, err := t.look(ctx, order{Flood: &flood{Kind: locks, Rate: 5, Lasts: 2 * b.lasts}})
		if m.disk.Set(quick); err == nil {
			_, _, err = t.calm(ctx, b.recovery())
		}
		lost, lerr := t.lost(ctx)
		if err := errors.Join(err, lerr); err != nil {
			return nil, err
		}
		var good, offered int64
		for _, s := range all {
			good, offered = good+s.Flood.Good, offered+s.Flood.offered()
		}
		rows = append(rows, figure.AtMost(slow.name+": leases lost", float64(lost-before), "leases", 0, ""),
			figure.Print(slow.name+": tries of a free lock that succeed", 100*float64(good)/float64(offered), "%"))
		before = lost
	}
	return rows, nil
}

// stall stops all disks for longer than a lease lasts. Afterwards their syncs take 30 ms, as before.
func (b *Bench) stall(sessions int) func(context.Context, bool) ([]figure.Row, error) {
	return func(ctx context.Context, stock bool) (rows []figure.Row, err error) {
		t, err := form(ctx, stock, limits{syncs: 30 * time.Millisecond, holders: sessions})
		defer func() { err = errors.Join(err, t.close()) }()
		if err != nil {
			return nil, err
		}
		for _, m := range t.machines {
			m.disk.Stall(true)
		}
		over := time.Now().Add(12 * time.Second)
		_, err = t.look(ctx, order{Write: true}) // an idle member does not notice its disk
		wait.Sleep(ctx, time.Until(over))
		for _, m := range t.machines {
			m.disk.Stall(false)
		}
		took, back, cerr := t.calm(ctx, either(b.short, 31*time.Second, 90*time.Second))
		lost, lerr := t.lost(ctx)
		name := fmt.Sprint(sessions, " sessions, syncs of 30 ms, a stall of 12 s: ")
		if !back {
			b.say("%snot all are back after %v, on the side of %s", name, took, either(stock, "stock", "ours"))
		}
		return []figure.Row{
			figure.AtMost(name+"all are back, or the bench gives up", took.Seconds()/recipes.DefaultTTL.Seconds(), "TTLs", 3, ""),
			figure.Print(name+"leases lost", float64(lost), "leases"),
		}, errors.Join(err, cerr, lerr)
	}
}
