package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/operator"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

const plannedSteps = "restart on leader,restart on follower,restart on leader,leave and return on leader,swap machine on follower," +
	"save snapshot on leader,defragment on leader"

// runPlanned carries out planned operations on five real processes that run the workload planned.
func runPlanned(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("planned", flag.ExitOnError)
	r := &report.Report{Settings: report.Settings{Command: "planned"}, Commit: report.Commit(), Hardware: report.Hardware()}
	flags.StringVar(&r.Inflict, "steps", plannedSteps, "these `steps`, with commas between them; see package operator")
	times := flags.Int("times", 1, "carry out the steps so often")
	dir := reportFlag(flags)
	flags.Parse(args)
	site, err := newSite()
	if err != nil {
		return err
	}
	run, err := playPlanned(ctx, site, slices.Repeat(list(r.Inflict), max(*times, 0)))
	r.Sum([]report.Run{run})
	err = errors.Join(err, report.Print(os.Stdout, r, []report.Run{run}), verdict(r))
	return errors.Join(err, save(r, *dir, err != nil, site), site.End(false))
}

func playPlanned(ctx context.Context, site *rig.Site, steps []string) (r report.Run, err error) {
	began := time.Now()
	c, err := site.Form(ctx, rig.Plan{Recipes: []string{app.Planned.Name}, Spares: 2, Ports: true, SharedNetwork: true})
	if err != nil {
		return r, err
	}
	if err = operate(ctx, c, steps); err == nil {
		err = c.Phase(ctx, app.Rest)
	} else {
		c.Kill()
	}
	err = errors.Join(err, c.Close())
	h, readErr := history.Read(c.Histories)
	p := report.Part{Recipe: app.Planned.Name, Verdict: app.Planned.Judge(h)}
	if p.Verdict.Operations == 0 {
		p.Void = []string{"no operation took effect"}
	}
	return report.Run{Name: "planned", History: h, Took: time.Since(began), Parts: []report.Part{p}}, errors.Join(err, readErr)
}

func operate(ctx context.Context, c *rig.Cluster, steps []string) error {
	s, err := c.Operator(ctx)
	if err == nil {
		err = s.Populate()
	}
	if err != nil {
		return err
	}
	for _, step := range steps {
		name, on, ok := strings.Cut(step, " on ")
		at := slices.IndexFunc(operator.Operations, func(op operator.Operation) bool { return op.Name == name })
		if !ok || at < 0 {
			return fmt.Errorf("there is no step %q; one is %q, and operator/operator.go has the others", step, "restart on leader")
		}
		fmt.Println(time.Now().Format(time.TimeOnly), step)
		if err := s.Do(operator.Operations[at], on); err != nil {
			return err
		}
	}
	return nil
}
