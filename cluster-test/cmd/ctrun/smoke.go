package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// runSmoke has the simulation's workloads and judges on three real processes, while one fault after the other
// befalls them. It also has what the simulation lacks: signals, children, and load.
func runSmoke(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("smoke", flag.ExitOnError)
	r := &report.Report{Settings: report.Settings{Command: "smoke"}, Commit: report.Commit(), Hardware: report.Hardware()}
	flags.StringVar(&r.Only, "only", "", "these `recipes` only, with commas between them")
	flags.StringVar(&r.Inflict, "faults", "", "these `kinds` of faults only, with commas between them; all = also those that take long")
	flags.Uint64Var(&r.Seed, "seed", rand.Uint64N(1e6), "the seed of the faults' schedule and the workload")
	flags.DurationVar(&r.For, "for", 50*time.Second, "begin no fault after this time")
	dir := reportFlag(flags)
	flags.Parse(args)
	recipes := slices.Clone(app.Workloads)
	if r.Only != "" {
		recipes = nil
	}
	for _, name := range list(r.Only) {
		w, ok := app.Find(name)
		recipes = append(recipes, w)
		if !ok || w.Judge == nil {
			return fmt.Errorf("there is no recipe %q", name)
		}
	}
	for _, kind := range list(r.Inflict) {
		if kind != "all" && !slices.ContainsFunc(rig.Faults, func(f rig.Fault) bool { return f.Kind == kind }) {
			return fmt.Errorf("there is no fault %q on real processes: see rig/fault.go", kind)
		}
	}
	fmt.Printf("seed %d, commit %s, %s\n", r.Seed, r.Commit, r.Hardware)
	site, err := newSite()
	if err != nil {
		return err
	}
	site.Guarded = true
	run, err := smoke(ctx, site, r.Settings, append(recipes, app.Members))
	r.Sum([]report.Run{run})
	err = errors.Join(err, report.Print(os.Stdout, r, []report.Run{run}), verdict(r))
	return errors.Join(err, save(r, *dir, err != nil, site), site.End(false))
}

func smoke(ctx context.Context, site *rig.Site, s report.Settings, recipes []app.Workload) (r report.Run, err error) {
	began := time.Now()
	var names []string
	for _, w := range recipes {
		names = append(names, w.Name)
	}
	c, err := site.NewCluster(ctx, s.Seed, names...)
	if err != nil {
		return r, err
	}
	faults, skipped := c.Possible()
	faults = slices.DeleteFunc(faults, func(f rig.Fault) bool {
		return s.Inflict != "all" && !slices.Contains(list(s.Inflict), f.Kind) && (s.Inflict != "" || f.Long)
	})
	for kind, why := range skipped {
		fmt.Printf("skipped: no fault %q: %v\n", kind, why)
	}
	schedule := rand.New(rand.NewPCG(s.Seed, 1))
	for err == nil && len(faults) > 0 && time.Since(began) < s.For {
		err = c.Trouble(ctx, faults, schedule, func(f rig.Fault, n *rig.Node, lasts time.Duration) bool {
			if time.Since(began) > s.For {
				return false
			}
			fmt.Printf("%5.1f s  %s: %s for %.1f s\n", time.Since(began).Seconds(), f.Kind, n.Name(), lasts.Seconds())
			return true
		})
	}
	if err == nil {
		err = finish(ctx, c)
	}
	if err != nil {
		c.Kill()
	}
	err = errors.Join(err, c.Close())
	h, rerr := history.Read(c.Histories)
	r = report.Run{Name: s.Command, History: h, Took: time.Since(began)}
	for _, w := range recipes {
		p := report.Part{Recipe: w.Name, Verdict: w.Judge(judge.OnRealHost(history.Of(h, w.Name)))}
		if p.Verdict.Operations == 0 {
			p.Void = []string{"no operation took effect"}
		}
		r.Parts = append(r.Parts, p)
	}
	return r, errors.Join(err, rerr)
}

// finish lets the nodes end their work with all faults over.
func finish(ctx context.Context, c *rig.Cluster) error {
	// Twice: what one process settles, the others may see only then.
	return errors.Join(c.Ready(ctx), c.Phase(ctx, app.Rest), c.Phase(ctx, app.Settle), c.Phase(ctx, app.Settle))
}
