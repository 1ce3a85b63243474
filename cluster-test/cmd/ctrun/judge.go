package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/report"
)

// runJudge judges histories that a run has left, after a judge was changed. It does not check
// whether the run was void.
func runJudge(_ context.Context, args []string) error {
	flags := flag.NewFlagSet("judge", flag.ExitOnError)
	dir := reportFlag(flags)
	flags.Usage = usage(flags, "judge REPORT")
	flags.Parse(args)
	if flags.NArg() != 1 {
		return errors.New("judge needs the directory of a report that has histories")
	}
	runs, err := judged(flags.Arg(0))
	if err != nil {
		return err
	}
	r := &report.Report{Settings: report.Settings{Command: "judge"}, Commit: report.Commit(), Hardware: report.Hardware()}
	if old, err := report.Read(flags.Arg(0)); err == nil {
		r.Settings = old.Settings
	}
	r.Sum(runs)
	err = errors.Join(report.Print(os.Stdout, r, runs), verdict(r))
	if *dir != "" {
		err = errors.Join(err, r.Write(*dir, runs))
	}
	return err
}

// judged judges the histories in a report's directory.
func judged(dir string) (runs []report.Run, err error) {
	found, err := filepath.Glob(filepath.Join(dir, "*", "histories"))
	if err != nil {
		return nil, err
	}
	for _, histories := range found {
		h, err := history.Read(histories)
		if err != nil {
			return nil, err
		}
		run := report.Run{Name: filepath.Base(filepath.Dir(histories)), History: h}
		if len(h) > 0 {
			run.Took = time.Duration(h[len(h)-1].Call - h[0].Call)
		}
		for _, p := range append(slices.Clone(app.Workloads), app.Members, app.Witness, adviceJudge) {
			if used(h, p.Name) {
				run.Parts = append(run.Parts, load{lenient: true}.judge(p, h, nil, 0))
			}
		}
		runs = append(runs, run)
	}
	if len(runs) == 0 {
		return nil, errors.New("there are no histories in " + dir)
	}
	return runs, nil
}

func used(h []history.Op, recipe string) bool {
	for _, o := range h {
		if o.Recipe == recipe {
			return true
		}
	}
	return false
}
