package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A load is one cluster that uses some recipes while faults hit it, one after the other, each kind
// once before any comes again.
type load struct {
	name     string
	recipes  []app.Workload
	faults   []string // as --faults says them; none = all there are
	seed     uint64
	machines int           // that run from the start; 0 = three
	beside   int           // other loads that run at the same time
	fleet    bool          // the recipes are parts of one light load, and faults befall voters
	least    time.Duration // it lasts that long,
	most     time.Duration // and up to this if it would be void
	enough   int           // operations of each recipe, or it is void
	lenient  bool          // it is not void for anything else
	deaths   bool          // guarded ones come all through it
	once     bool          // it is judged only in the end: judging so much beside the load would starve the nodes for minutes
	settle   time.Duration // how long the nodes have for their end; 0 = as a slow machine needs
}

// run returns what happened. After an error there may be a part of it.
func (l load) run(ctx context.Context, site *rig.Site) (r report.Run, err error) {
	began := time.Now()
	say := func(format string, args ...any) {
		fmt.Printf("%-9s %5.1f s  %s\n", l.name, time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	var names []string
	for _, r := range append(l.recipes, app.Members) {
		names = append(names, r.Name)
	}
	if l.fleet {
		names, site.Guarded = []string{fleetName, app.Members.Name}, false // a guard is one more process for each
	}
	c, err := site.Form(ctx, rig.Plan{Seed: l.seed, Recipes: names, Machines: l.machines, Beside: l.beside, SharedDisk: l.fleet})
	if err != nil {
		return r, err
	}
	say("%d nodes are ready", len(c.Nodes))
	faults, skipped := c.Possible()
	switch {
	case len(l.faults) > 0:
		faults = choices(l.faults, faults)
	case l.fleet:
		faults = choices(fleetFaults, faults)
		maps.DeleteFunc(skipped, func(kind string, _ error) bool { return !slices.Contains(fleetFaults, kind) })
		for i := range faults {
			faults[i].On = rig.Voter
		}
	case l.lenient: // it has time for a few, and these take long
		faults = slices.DeleteFunc(faults, func(f rig.Fault) bool { return f.Late || f.Long })
	}
	var kinds []string
	for _, f := range faults {
		kinds = append(kinds, f.Kind)
	}
	if l.deaths {
		faults = withDeaths(faults)
	}
	r.Name, r.Skipped = l.name, map[string]string{}
	for kind, why := range skipped {
		say("skipped: no fault %q: %v", kind, why)
		r.Skipped[kind] = why.Error()
	}
	if len(faults) == 0 {
		return r, errors.Join(errors.New("this machine can have none of these faults"), c.Close())
	}
	look := func() error {
		h, err := history.Read(c.Histories)
		r.History, r.Took, r.Parts = h, time.Since(began), nil
		for _, p := range l.recipes {
			r.Parts = append(r.Parts, l.judge(p, h, kinds, l.enough))
		}
		r.Parts = append(r.Parts, l.judge(app.Members, h, nil, 0))
		if l.fleet {
			r.Parts = append(r.Parts, report.Part{Recipe: fleetName, Verdict: everyMachine(h, len(c.Nodes))})
		}
		return err
	}
	schedule := rand.New(rand.NewPCG(l.seed, 1))
	// round inflicts each of these once, but begins none after that time.
	round := func(these []rig.Fault, until time.Duration) {
		err = c.Trouble(ctx, these, schedule, func(f rig.Fault, n *rig.Node, lasts time.Duration) bool {
			if time.Since(began) > min(until, l.most) {
				return false
			}
			say("%s: %s for %.1f s", f.Kind, n.Name(), lasts.Seconds())
			return true
		})
	}
	goesOn := func() bool { return err == nil && time.Since(began) < l.most }
	for round(faults, l.most); goesOn() && time.Since(began) < l.least; {
		round(faults, l.least)
	}
	for try := 0; goesOn() && !l.lenient && try < repeats; try++ {
		var again []rig.Fault
		if again, err = l.unproven(c, faults); len(again) == 0 {
			break
		}
		round(again, l.most)
	}
	for goesOn() && !l.once {
		err = look()
		say("%d operations", operations(r))
		// The members' data is compared only in the end.
		if err != nil || void(r.Parts[:len(l.recipes)]) == 0 {
			break
		}
		round(wanted(r.Parts, faults), time.Since(began)+time.Minute)
	}
	if err == nil && l.fleet {
		err = awaitEveryMachine(ctx, c)
	}
	if err == nil {
		err = l.finish(ctx, c)
	}
	if err != nil {
		c.Kill()
	}
	say("the work is over; judging it")
	return r, errors.Join(err, c.Close(), look())
}

// wanted returns the faults for one more round of a void run. A late write needs a pause that meets a
// holder, and few of all faults are such pauses.
func wanted(parts []report.Part, faults []rig.Fault) []rig.Fault {
	pauses := slices.DeleteFunc(slices.Clone(faults), func(f rig.Fault) bool {
		return !strings.HasPrefix(f.Kind, "pause") || f.From <= app.TTL || f.Kind == "pause commands"
	})
	if len(pauses) > 0 && slices.ContainsFunc(parts, func(p report.Part) bool { return slices.Contains(p.Void, judge.NoLateWrite) }) {
		return slices.Repeat(pauses, 4)
	}
	return faults
}

// repeats is how often a load repeats the faults that have proved nothing.
const repeats = 3

// unproven returns the faults that have not yet taken effect while each recipe was in use. A short one can
// fall between two operations of a rare recipe.
func (l load) unproven(c *rig.Cluster, faults []rig.Fault) (again []rig.Fault, err error) {
	h, err := history.Skim(c.Histories, func(string, int64, int64) bool { return false })
	if err != nil {
		return nil, err
	}
	// The nodes still work. To decode all of a soak would starve them for minutes, and one operation of
	// each recipe is enough for a fault.
	inflicted := slices.DeleteFunc(h, func(o history.Op) bool { return o.Kind != judge.Fault })
	unmet := map[string][]history.Op{}
	for _, r := range l.recipes {
		unmet[r.Name] = slices.Clone(inflicted)
	}
	h, err = history.Skim(c.Histories, func(recipe string, call, end int64) bool {
		before := len(unmet[recipe])
		unmet[recipe] = slices.DeleteFunc(unmet[recipe], func(f history.Op) bool { return call < f.End() && end > f.Call })
		return len(unmet[recipe]) < before
	})
	if err != nil {
		return nil, err
	}
	for _, r := range l.recipes {
		bit, _ := judge.Faults(history.Of(h, r.Name))
		for _, f := range faults {
			if bit[f.Kind] == 0 && !slices.ContainsFunc(again, func(a rig.Fault) bool { return a.Kind == f.Kind }) {
				again = append(again, f)
			}
		}
	}
	return again, nil
}

// withDeaths adds guarded deaths until every fifth fault is one, half of them of raft
// leaders.
func withDeaths(faults []rig.Fault) []rig.Fault {
	deaths := choices([]string{"kill guarded", "kill guarded leader"}, faults)
	if len(deaths) < 2 {
		return faults
	}
	for i := range len(faults) / 5 {
		faults = append(faults, deaths[i%2])
	}
	return faults
}

func (l load) judge(r app.Workload, h []history.Op, kinds []string, enough int) report.Part {
	h = history.Of(h, r.Name)
	if l.lenient { // what nodes say of a fault has to be said in time
		h = slices.DeleteFunc(h, func(o history.Op) bool { return o.Kind == judge.Shown })
	}
	v := r.Judge(h)
	if r.Rare {
		enough /= 100
	}
	if l.fleet {
		v.Missing = nil
	}
	if l.machines > rig.Voters+1 && r.Name != "snapshot" { // which takes a member
		const served = "records of machines without a member"
		if v.Counts[served] = judge.Served(h); v.Counts[served] == 0 {
			v.Missing = append(v.Missing, "no machine without a member took part")
		}
	}
	if l.lenient {
		v.Missing, kinds = nil, nil
	}
	return report.Part{Recipe: r.Name, Verdict: v, Void: judge.Void(h, v, kinds, enough)}
}

// finish lets the nodes end their work with all faults over.
func (l load) finish(ctx context.Context, c *rig.Cluster) error {
	if l.settle > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.settle)
		defer cancel()
	}
	// Twice: what one process settles, the others may see only then.
	return errors.Join(c.Ready(ctx), c.Phase(ctx, app.Rest), c.Phase(ctx, app.Settle), c.Phase(ctx, app.Settle))
}

func operations(r report.Run) (n int) {
	for _, p := range r.Parts {
		n += p.Verdict.Operations
	}
	return n
}

func void(parts []report.Part) (n int) {
	for _, p := range parts {
		n += len(p.Void)
	}
	return n
}

// keep copies the histories and the logs of a site's clusters into dir.
func keep(site *rig.Site, dir string) error {
	return errors.Join(keepFiles(site.Dir, "c*/histories/*.jsonl", dir), keepFiles(site.Dir, "c*/*/log", dir))
}

// keepFiles copies the files below from that match pattern to the same places
// below dir.
func keepFiles(from, pattern, dir string) error {
	files, err := filepath.Glob(filepath.Join(from, pattern))
	if err != nil {
		return err
	}
	for _, file := range files {
		name, err := filepath.Rel(from, file)
		if err != nil {
			return err
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		to := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, text, 0o644)); err != nil {
			return err
		}
	}
	return nil
}
