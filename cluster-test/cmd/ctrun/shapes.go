package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A shape says which clusters a command runs. The loads need no faults and no seed.
type shape struct {
	name     string
	lasts    time.Duration // as long as nobody says otherwise
	machines int           // likewise; 0 = three, and then the clusters of servedLoads
	loads    func(chosen []app.Workload, lasts time.Duration) []load
}

var shapes = []shape{
	// The slowest machine has time for some of the faults, and is not void.
	{"smoke", 50 * time.Second, rig.Voters, func(chosen []app.Workload, lasts time.Duration) []load {
		return []load{{name: "smoke", recipes: chosen, most: lasts, enough: 10, lenient: true}}
	}},
	{"soak", 10 * time.Minute, 0, func(chosen []app.Workload, lasts time.Duration) []load {
		return []load{{name: "soak", recipes: chosen, least: lasts, most: 3 * lasts, enough: 5000, deaths: true, once: true}}
	}},
	{"full", 45 * time.Second, rig.Voters, func(chosen []app.Workload, lasts time.Duration) (all []load) {
		for _, r := range chosen {
			all = append(all, load{name: r.Name, recipes: []app.Workload{r}, least: lasts, most: 20*time.Minute + lasts, enough: 20_000})
		}
		return all
	}},
	{fleetName, time.Minute, 40, fleetLoads},
}

// mostMachines is how many the network of the rig has addresses for, also after they have moved.
const mostMachines = 100

func shapeOf(name string) (shape, error) {
	i := slices.IndexFunc(shapes, func(s shape) bool { return s.name == name })
	if i < 0 {
		return shape{}, fmt.Errorf("there is no run %q", name)
	}
	return shapes[i], nil
}

// runShape is the command of a shape.
func runShape(name string) func(context.Context, []string) error {
	return func(ctx context.Context, args []string) error {
		s, err := shapeOf(name)
		if err != nil {
			return err
		}
		flags := flag.NewFlagSet(name, flag.ExitOnError)
		r := report.Report{Settings: report.Settings{Command: name}}
		flags.StringVar(&r.Only, "only", "", "these `recipes` only, with commas between them")
		flags.StringVar(&r.Inflict, "faults", "", "these `kinds` of faults only, with commas between them; \"isolate for 5s\" says how long")
		flags.Uint64Var(&r.Seed, "seed", 0, "the seed of the faults' schedule and the workload; 0 = a random one")
		flags.DurationVar(&r.For, "for", s.lasts, "how long each cluster is under load")
		flags.IntVar(&r.Machines, "machines", s.machines, "how many run from the start: three vote, the fourth keeps a copy, and all others are served")
		flags.IntVar(&r.AtOnce, "at-once", 1, "how many clusters run at the same time; together they work as fast as one")
		dir := reportFlag(flags)
		settle := flags.Duration("settle", 0, "how long the nodes have for their end; 0 = as long as a slow machine needs")
		all := flags.Bool("keep", false, "put histories and logs there although nothing is found")
		flags.Parse(args)
		if r.Machines != s.machines && r.Machines < rig.Voters || r.Machines > mostMachines {
			return fmt.Errorf("--machines is %d: there can be %d to %d", r.Machines, rig.Voters, mostMachines)
		}
		if r.Seed == 0 {
			r.Seed = rand.Uint64N(1e6) + 1
		}
		return s.run(ctx, &r, *dir, *all, *settle)
	}
}

func reportFlag(flags *flag.FlagSet) *string {
	return flags.String("report", "", "the `directory` for report.json and its page, with histories and logs if anything is found;\nif empty, a new one, and only if anything is found")
}

// run does what the settings in r say, fills in the rest of it, and writes it to
// dir, with histories and logs if all is set or anything is found.
func (s shape) run(ctx context.Context, r *report.Report, dir string, all bool, settle time.Duration) error {
	chosen, err := choose(r.Only)
	if err != nil {
		return err
	}
	kinds, err := kindsOf(r.Inflict)
	if err != nil {
		return err
	}
	r.Commit, r.Hardware = report.Commit(), report.Hardware()
	fmt.Printf("seed %d, commit %s, %s\n", r.Seed, r.Commit, r.Hardware)
	loads := s.loads(chosen, r.For)
	for i := range loads {
		loads[i].faults, loads[i].machines = kinds, r.Machines
	}
	if s.machines == 0 && r.Machines == 0 && kinds == nil {
		loads = append(loads, servedLoads(chosen, r.For)...)
	}
	atOnce := min(max(r.AtOnce, 1), len(loads))
	for i := range loads {
		loads[i].seed, loads[i].settle, loads[i].beside = r.Seed, settle, atOnce-1
	}
	runs, sites, err := runLoads(ctx, loads, atOnce)
	r.Sum(runs)
	err = errors.Join(err, report.Print(os.Stdout, r, runs), verdict(r))
	err = errors.Join(err, save(r, runs, dir, all || err != nil, sites...))
	for _, site := range sites {
		err = errors.Join(err, site.End(false))
	}
	return err
}

// runLoads runs each load on a site of its own, also after one that fails. The caller ends the sites.
func runLoads(ctx context.Context, loads []load, atOnce int) ([]report.Run, []*rig.Site, error) {
	var sites []*rig.Site
	runs, errs := make([]report.Run, len(loads)), make([]error, len(loads))
	turn := make(chan struct{}, atOnce)
	var running sync.WaitGroup
	for i, l := range loads {
		turn <- struct{}{}
		if errs[i] = context.Cause(ctx); errs[i] != nil {
			break
		}
		site, err := newSite()
		if errs[i] = err; err != nil {
			break
		}
		site.Guarded, sites = true, append(sites, site)
		running.Go(func() {
			defer func() { <-turn }()
			if runs[i], errs[i] = l.run(ctx, site); errs[i] != nil {
				errs[i] = fmt.Errorf("run %s: %w", l.name, errs[i])
			}
		})
	}
	running.Wait()
	return runs[:len(sites)], sites, errors.Join(errs...)
}

// save writes the report, and with all also what a person needs to find the reason
// of something.
func save(r *report.Report, runs []report.Run, dir string, all bool, sites ...*rig.Site) (err error) {
	if dir == "" && !all {
		return nil
	}
	if dir == "" {
		if dir, err = os.MkdirTemp("", "report-"); err != nil {
			return err
		}
	}
	for _, site := range sites {
		if all {
			err = errors.Join(err, keep(site, dir))
		}
	}
	fmt.Println("the report is in", dir)
	return errors.Join(err, r.Write(dir, runs))
}

func choose(only string) (chosen []app.Workload, err error) {
	if only == "" {
		return app.Workloads, nil
	}
	for name := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(app.Workloads, func(r app.Workload) bool { return r.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no recipe %q", name)
		}
		chosen = append(chosen, app.Workloads[i])
	}
	return chosen, nil
}

// kindsOf returns none for all there are.
func kindsOf(inflict string) (kinds []string, err error) {
	if inflict == "" {
		return nil, nil
	}
	kinds = strings.Split(inflict, ",")
	for _, kind := range kinds {
		if len(choices([]string{kind}, rig.Faults)) == 0 {
			return nil, fmt.Errorf("there is no fault %q", kind)
		}
	}
	return kinds, nil
}

// choices are those of all faults that are named, in that order. "KIND for 5s" lasts
// five seconds.
func choices(named []string, all []rig.Fault) (chosen []rig.Fault) {
	for _, name := range named {
		i := slices.IndexFunc(all, func(f rig.Fault) bool { return f.Kind == name || strings.HasPrefix(name, f.Kind+" for ") })
		if i < 0 {
			continue
		}
		f := all[i]
		if lasts, fixed := strings.CutPrefix(name, f.Kind+" for "); fixed {
			d, err := time.ParseDuration(lasts)
			if err != nil {
				continue
			}
			f.From, f.To = d, d+1
		}
		chosen = append(chosen, f)
	}
	return chosen
}

func verdict(r *report.Report) error {
	switch {
	case r.Violations > 0:
		return errBroken
	case r.Void > 0:
		return errVoid
	}
	return nil
}
