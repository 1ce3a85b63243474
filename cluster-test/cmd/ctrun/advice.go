package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/advice"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// runAdvice plays all chosen scenes, also after one that fails, and keeps the files of those that find anything.
func runAdvice(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("advice", flag.ExitOnError)
	r := &report.Report{Settings: report.Settings{Command: "advice"}, Commit: report.Commit(), Hardware: report.Hardware()}
	flags.StringVar(&r.Only, "only", "", "only the scenes whose name matches this `regexp`")
	short := flags.Bool("short", false, "only three scenes, all at once; without root they are skipped")
	atOnce := flags.Int("at-once", 1, "how many scenes run at the same time")
	dir := reportFlag(flags)
	flags.Parse(args)
	match, err := regexp.Compile(r.Only)
	if err != nil {
		return err
	}
	chosen := slices.DeleteFunc(slices.Clone(advice.Scenes), func(s advice.Scene) bool { return !match.MatchString(s.Name) || (*short && !s.Short) })
	switch err := rig.Equipped(); {
	case len(chosen) == 0:
		return fmt.Errorf("there is no scene %q: see advice/scenes.go", r.Only)
	case err != nil && *short:
		fmt.Println("skipped:", err)
		return nil
	case err != nil:
		return err
	case *short:
		*atOnce = len(chosen)
	}
	runs, errs := make([]report.Run, len(chosen)), make([]error, len(chosen))
	err = each(ctx, *atOnce, slices.Values(chosen), func(ctx context.Context, s advice.Scene) error {
		site, err := newSite()
		if err != nil {
			return err
		}
		i, began := slices.IndexFunc(chosen, func(o advice.Scene) bool { return o.Name == s.Name }), time.Now()
		h, err := s.Play(ctx, site)
		v := judge.Advice(h)
		runs[i] = report.Run{Name: s.Name, Took: time.Since(began), Parts: []report.Part{{Recipe: s.Name, Verdict: v, Void: v.Missing}}}
		fmt.Printf("%-46s %5.1f s\n", s.Name, runs[i].Took.Seconds())
		if err != nil || len(v.Violations)+len(v.Missing) > 0 {
			errs[i] = errors.Join(fmt.Errorf("the scene %q has failed", s.Name), err, save(&report.Report{Settings: r.Settings}, *dir, true, site))
		}
		return site.End(false)
	})
	r.Sum(runs)
	return errors.Join(err, errors.Join(errs...), report.Print(os.Stdout, r, runs), verdict(r))
}
