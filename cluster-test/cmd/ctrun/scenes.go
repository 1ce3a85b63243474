package main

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

	"github.com/quorate/quorate/cluster-test/advice"
	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/truth"
)

// A play is a scene of truth or of advice, on a site of its own.
type play struct {
	name  string
	short bool
	run   func(ctx context.Context, site *rig.Site, seed uint64, recipes []app.Workload) (report.Run, error)
}

// adviceJudge stands for the scenes of advice where histories are judged.
var adviceJudge = app.Workload{Name: advice.Name, Judge: judge.Advice}

// plays returns the scenes of the command truth or advice, and none for another name.
func plays(command string) (all []play) {
	switch command {
	case app.Witness.Name:
		for _, s := range truth.Scenes {
			all = append(all, play{s.Name(), s.Short, truthPlay(s)})
		}
	case advice.Name:
		for _, s := range advice.Scenes {
			all = append(all, play{s.Name, s.Short, func(ctx context.Context, site *rig.Site, seed uint64, _ []app.Workload) (report.Run, error) {
				h, err := s.Play(ctx, site, seed)
				v := judge.Advice(h)
				return report.Run{History: h, Parts: []report.Part{{Recipe: s.Name, Verdict: v, Void: v.Missing}}}, err
			}})
		}
	}
	return all
}

// truthPlay judges the words of the nodes, and the safety of all recipes beside them.
func truthPlay(s truth.Scene) func(context.Context, *rig.Site, uint64, []app.Workload) (report.Run, error) {
	return func(ctx context.Context, site *rig.Site, seed uint64, recipes []app.Workload) (r report.Run, err error) {
		recipes = append(slices.Clone(recipes), app.Members)
		names := []string{app.Witness.Name}
		for _, w := range recipes {
			names = append(names, w.Name)
		}
		c, err := site.Form(ctx, s.Plan(seed, names))
		if err != nil {
			return r, err
		}
		l := load{lenient: true}
		if err = s.Play(ctx, c); err == nil {
			err = l.finish(ctx, c)
		}
		if err != nil {
			c.Kill()
		}
		closed := c.Close()
		h, rerr := history.Read(c.Histories)
		v := judge.Truth(history.Of(h, app.Witness.Name))
		r.History, r.Parts = h, []report.Part{{Recipe: s.Name(), Verdict: v, Void: v.Missing}}
		if err != nil { // the other judges need the end of the work
			return r, err
		}
		for _, w := range recipes {
			if p := l.judge(w, h, nil, 0); len(p.Verdict.Violations) > 0 {
				p.Recipe = s.Name() + ": " + p.Recipe
				r.Parts = append(r.Parts, p)
			} else {
				v.Counts["operations of the other recipes"] += p.Verdict.Operations
			}
		}
		return r, errors.Join(closed, rerr)
	}
}

// runScenes is the command truth or advice.
func runScenes(command string) func(context.Context, []string) error {
	return func(ctx context.Context, args []string) error {
		flags := flag.NewFlagSet(command, flag.ExitOnError)
		r := &report.Report{Settings: report.Settings{Command: command}, Commit: report.Commit(), Hardware: report.Hardware()}
		flags.StringVar(&r.Only, "only", "", "only the scenes whose name matches this `regexp`")
		flags.Uint64Var(&r.Seed, "seed", 1, "the seed of the workload, and of what a power cut leaves")
		short := flags.Bool("short", false, "only three scenes, all at once and with locks as the only other recipe; without root they are skipped")
		list := flags.Bool("list", false, "print the names of the scenes")
		atOnce := flags.Int("at-once", 1, "how many scenes run at the same time")
		used := flags.String("recipes", "", "in the scenes of truth: these `recipes` only, with commas between them")
		dir := reportFlag(flags)
		all := flags.Bool("keep", false, "put histories and logs there although nothing is found")
		flags.Parse(args)
		if *short && *used == "" {
			*used = "lock"
		}
		recipes, err := choose(*used)
		if err != nil {
			return err
		}
		chosen, err := choosePlays(command, r.Only, *short)
		if err != nil {
			return err
		}
		if *list {
			for _, p := range chosen {
				fmt.Println(p.name)
			}
			return nil
		}
		if err := rig.Equipped(); err != nil && *short {
			fmt.Println("skipped:", err)
			return nil
		} else if err != nil {
			return err
		}
		if *short {
			*atOnce = len(chosen)
		}
		return perform(ctx, r, chosen, recipes, max(*atOnce, 1), *dir, *all)
	}
}

func choosePlays(command, only string, short bool) ([]play, error) {
	match, err := regexp.Compile(only)
	if err != nil {
		return nil, err
	}
	chosen := slices.DeleteFunc(plays(command), func(p play) bool { return !match.MatchString(p.name) || short && !p.short })
	if len(chosen) == 0 {
		return nil, fmt.Errorf("there is no scene %q: see ctrun %s --list", only, command)
	}
	return chosen, nil
}

// perform plays all scenes, also after one that fails, and keeps the files of those that find anything.
func perform(ctx context.Context, r *report.Report, chosen []play, recipes []app.Workload, atOnce int, dir string, all bool) error {
	named, began := dir != "", time.Now()
	if !named {
		var err error
		if dir, err = os.MkdirTemp("", "report-"); err != nil {
			return err
		}
	}
	runs, errs := make([]report.Run, len(chosen)), make([]error, len(chosen))
	turn := make(chan struct{}, atOnce)
	var playing sync.WaitGroup
	for i, p := range chosen {
		if turn <- struct{}{}; ctx.Err() != nil {
			break
		}
		playing.Go(func() {
			defer func() { <-turn }()
			if runs[i], errs[i] = p.perform(ctx, r.Seed, recipes, dir, all); errs[i] != nil {
				errs[i] = fmt.Errorf("%s: %w", p.name, errs[i])
			}
		})
	}
	playing.Wait()
	r.Sum(runs)
	r.Rows, r.Seconds = nil, time.Since(began).Seconds()
	err := errors.Join(errors.Join(errs...), context.Cause(ctx), report.Print(os.Stdout, r, runs), verdict(r))
	if err == nil && !named && !all {
		return os.RemoveAll(dir)
	}
	fmt.Println("the report is in", dir)
	return errors.Join(err, r.Write(dir, runs))
}

func (p play) perform(ctx context.Context, seed uint64, recipes []app.Workload, dir string, all bool) (report.Run, error) {
	site, err := newSite()
	if err != nil {
		return report.Run{}, err
	}
	began := time.Now()
	run, err := p.run(ctx, site, seed, recipes)
	run.Name, run.Took = p.name, time.Since(began)
	outcome := "nothing found"
	if err != nil || slices.ContainsFunc(run.Parts, func(p report.Part) bool { return len(p.Verdict.Violations)+len(p.Void) > 0 }) {
		outcome, all = "FAILED, see below", true
	}
	fmt.Printf("%-46s %5.1f s  %s\n", p.name, run.Took.Seconds(), outcome)
	if all {
		err = errors.Join(err, keepAs(site, dir, p.name))
	}
	return run, errors.Join(err, site.End(false))
}

var unfitForFiles = regexp.MustCompile(`[^a-z]+`)

// keepAs copies the histories and logs of a site's one cluster into a directory of that name below dir.
func keepAs(site *rig.Site, dir, name string) error {
	found, err := filepath.Glob(filepath.Join(site.Dir, "c*"))
	if err != nil || len(found) == 0 {
		return err
	}
	dir = filepath.Join(dir, unfitForFiles.ReplaceAllString(name, "-"))
	return errors.Join(keepFiles(found[0], "histories/*.jsonl", dir), keepFiles(found[0], "*/log", dir))
}
