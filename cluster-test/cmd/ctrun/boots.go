package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/boots"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// runBoots switches machines on for the first time, again and again. Each run
// follows from its own seed; they count up from the one that is named.
//
// A build of peer that is known to be bad is tried by
//
//	ctrun boots --peer FILE --runs 20 --seed N --first [--kinds …]
//
// which ends with 1 at the first run that finds it, and with 0 if none does. Without
// the quorum of seeds (form-seeds-uncounted in mutants.txt) two clusters come of
// "strangers"; with STARTED as proof (form-started-as-proof) of "silence".
func runBoots(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("boots", flag.ExitOnError)
	r := report.Report{Settings: report.Settings{Command: "boots"}}
	flags.IntVar(&r.Runs, "runs", 200, "how `many`")
	flags.Uint64Var(&r.Seed, "seed", 0, "the first run's seed; the others count up; 0 = a random one")
	kinds := "these `kinds` only, with commas between them:"
	for _, k := range boots.Kinds {
		kinds += fmt.Sprintf("\n%-15s %s", k.Name, k.Does)
	}
	flags.StringVar(&r.Inflict, "kinds", "", kinds)
	b := newBootRuns()
	flags.IntVar(&b.atOnce, "at-once", b.atOnce, "how many runs at a time; they mostly wait")
	flags.StringVar(&b.peer, "peer", "", "the `FILE` of the peer to run; if empty, it is built from this source")
	flags.BoolVar(&b.first, "first", false, "end with the first run that finds anything")
	flags.BoolVar(&b.keep, "keep", false, "keep the logs of all runs")
	dir := reportFlag(flags)
	flags.Parse(args)
	if r.Seed == 0 {
		r.Seed = rand.Uint64N(1e6) + 1
	}
	return b.run(ctx, &r, *dir)
}

// bootRuns is how runs are made, which does not change what they do.
type bootRuns struct {
	atOnce      int
	peer        string
	first, keep bool
}

func newBootRuns() bootRuns { return bootRuns{atOnce: 4 * runtime.NumCPU()} }

func bootKinds() (names []string) {
	for _, k := range boots.Kinds {
		names = append(names, k.Name)
	}
	return names
}

// run does what the settings in r say, and fills in the rest of it.
func (b bootRuns) run(ctx context.Context, r *report.Report, dir string) error {
	seeds, err := bootSeeds(r.Settings)
	if err != nil {
		return err
	}
	site, err := newSite()
	if err != nil {
		return err
	}
	if b.peer == "" {
		b.peer = filepath.Join(site.Dir, "peer")
		dir, serr := source(ctx)
		if err = serr; err == nil {
			err = build(ctx, dir, b.peer, "")
		}
	}
	r.Commit, r.Hardware = report.Commit(), report.Hardware()
	began := time.Now()
	var results []boots.Result
	if err == nil {
		fmt.Printf("%d first boots from seed %d on, %d at a time\n", len(seeds), r.Seed, b.atOnce)
		results, err = b.all(ctx, site, seeds)
	}
	run := bootReport(results, time.Since(began))
	if errors.Is(err, rig.ErrNoNetwork) {
		run.Skipped = map[string]string{"first boots": err.Error()}
		run.Parts, err = append(run.Parts, report.Part{Recipe: "first boots", Void: []string{err.Error()}}), nil
	}
	r.Sum([]report.Run{run})
	for _, res := range results {
		if res.Bit {
			r.Faults[res.Kind]++
		}
	}
	r.Rows = bootFigures(results)
	err = errors.Join(err, report.Print(os.Stdout, r, []report.Run{run}), verdict(r))
	return errors.Join(err, b.save(r, run, results, dir), site.End(false))
}

// bootSeeds are the next ones whose runs are of a chosen kind.
func bootSeeds(s report.Settings) (seeds []uint64, err error) {
	kinds := bootKinds()
	if s.Inflict != "" {
		for kind := range strings.SplitSeq(s.Inflict, ",") {
			if !slices.Contains(kinds, kind) {
				return nil, fmt.Errorf("there is no kind %q of first boots, but %s", kind, strings.Join(kinds, ", "))
			}
		}
		kinds = strings.Split(s.Inflict, ",")
	}
	for seed := s.Seed; len(seeds) < s.Runs; seed++ {
		if k, _ := boots.Pick(seed); slices.Contains(kinds, k.Name) {
			seeds = append(seeds, seed)
		}
	}
	return seeds, nil
}

// all makes the runs, several at a time, and says how each came out.
func (b bootRuns) all(ctx context.Context, site *rig.Site, seeds []uint64) (results []boots.Result, err error) {
	ctx, enough := context.WithCancelCause(ctx)
	defer enough(nil)
	next := make(chan uint64)
	go func() {
		defer close(next)
		for _, seed := range seeds {
			select {
			case next <- seed:
			case <-ctx.Done():
				return
			}
		}
	}()
	var mu sync.Mutex
	var all sync.WaitGroup
	for range b.atOnce {
		all.Go(func() {
			for seed := range next {
				r, rerr := boots.Run(ctx, site, seed, b.peer, filepath.Join(site.Dir, fmt.Sprint(seed)))
				if rerr == nil && len(r.Broken) == 0 && !b.keep {
					rerr = os.RemoveAll(r.Dir)
				}
				mu.Lock()
				switch {
				case ctx.Err() != nil && rerr != nil: // it was cut short
				case rerr != nil:
					err = fmt.Errorf("seed %d: %w", seed, rerr)
					enough(err)
				default:
					results = append(results, r)
					said := "ok"
					if len(r.Broken) > 0 {
						said = fmt.Sprint("BROKEN: ", r.Broken[0])
						if b.first {
							enough(errEnough)
						}
					}
					fmt.Printf("%3d of %d  seed %d, %s: %.1f s, %s\n", len(results), len(seeds), seed, r.Kind, r.Took.Seconds(), said)
				}
				mu.Unlock()
			}
		})
	}
	all.Wait()
	if cause := context.Cause(ctx); err == nil && cause != nil && !errors.Is(cause, errEnough) {
		err = cause
	}
	return results, err
}

var errEnough = errors.New("something was found")

// bootReport is one part for each kind.
func bootReport(results []boots.Result, took time.Duration) report.Run {
	run := report.Run{Name: "first boots", Took: took}
	for _, k := range boots.Kinds {
		v, bit := judge.Verdict{Counts: map[string]int{}}, 0
		for _, r := range results {
			if r.Kind != k.Name {
				continue
			}
			v.Operations++
			if r.Bit {
				bit++
			}
			for _, broken := range r.Broken {
				broken.Text = fmt.Sprintf("seed %d: %s", r.Seed, broken.Text)
				v.Violations = append(v.Violations, broken)
			}
		}
		if v.Operations == 0 {
			continue
		}
		formed := formedIn(results, k.Name)
		for q, what := range map[float64]string{0.5: "ms p50", 0.95: "ms p95", 1: "ms max"} {
			v.Counts[what] = int(figure.Quantile(formed, q).Milliseconds())
		}
		part := report.Part{Recipe: k.Name, Verdict: v}
		if bit == 0 {
			part.Void = []string{"in none of its runs anything befell a machine"}
		}
		run.Parts = append(run.Parts, part)
	}
	return run
}

// formedIn returns the times from the last fault until the expected state was reached, for one kind
// or for all.
func formedIn(results []boots.Result, kind string) (all []time.Duration) {
	for _, r := range results {
		if kind == "" || r.Kind == kind {
			all = append(all, r.Formed...)
		}
	}
	return all
}

func bootFigures(results []boots.Result) []figure.Row {
	rows := []figure.Row{}
	add := func(what, kind, name string, quantile float64) {
		if formed := formedIn(results, kind); len(formed) > 0 {
			rows = append(rows, figure.Print(fmt.Sprintf("%s: nothing in the way → as it must be, %s of %d", what, name, len(formed)), figure.Milliseconds(figure.Quantile(formed, quantile)), "ms"))
		}
	}
	add("all kinds", "", "p50", 0.5)
	add("all kinds", "", "p95", 0.95)
	add("all kinds", "", "max", 1)
	for _, k := range boots.Kinds {
		add(k.Name, k.Name, "p95", 0.95)
	}
	return rows
}

// save writes the report, and beside it the machines' files from the runs that found something.
func (b bootRuns) save(r *report.Report, run report.Run, results []boots.Result, dir string) (err error) {
	found := slices.DeleteFunc(slices.Clone(results), func(r boots.Result) bool { return len(r.Broken) == 0 && !b.keep })
	if dir == "" && len(found) == 0 {
		return nil
	}
	if dir == "" {
		if dir, err = os.MkdirTemp("", "report-"); err != nil {
			return err
		}
	}
	for _, f := range found {
		for _, pattern := range []string{"run.log", "n*/log", "n*/peer.yaml", "n*/data/state.json"} {
			if kerr := keepFiles(f.Dir, pattern, filepath.Join(dir, fmt.Sprint(f.Seed))); kerr != nil {
				err = errors.Join(err, kerr)
			}
		}
	}
	fmt.Println("the report is in", dir)
	return errors.Join(err, r.Write(dir, []report.Run{run}))
}
