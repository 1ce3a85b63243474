package main

import (
	"context"
	"errors"
	"flag"
	"fmt"

	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/internal/problem"
)

// runReplay does the same again until something is found. The schedule and the
// workload are the same each time; the machine's timing is not.
func runReplay(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("replay", flag.ExitOnError)
	seed := flags.Uint64("seed", 0, "the seed; 0 = that of the report")
	of := flags.String("of", "soak", "the `command`, where there is no report")
	times := flags.Int("times", 1, "how often at most")
	dir := reportFlag(flags)
	flags.Usage = usage(flags, "replay [--seed N] [--of COMMAND] [--times N] [REPORT]")
	flags.Parse(args)
	settings := report.Settings{Command: *of}
	if flags.NArg() > 0 {
		old, err := report.Read(flags.Arg(0))
		if err != nil {
			return err
		}
		settings = old.Settings
	}
	if *seed != 0 {
		settings.Seed = *seed
	}
	if settings.Seed == 0 {
		return errors.New("replay needs a seed, or a report that has one")
	}
	for range *times {
		if _, err := again(ctx, settings, *dir); err != nil {
			return err
		}
	}
	return nil
}

// runVerify repeats the run of a report, and compares the results.
func runVerify(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("verify", flag.ExitOnError)
	dir := reportFlag(flags)
	flags.Usage = usage(flags, "verify REPORT")
	flags.Parse(args)
	if flags.NArg() != 1 {
		return errors.New("verify needs a report.json, or its directory")
	}
	old, err := report.Read(flags.Arg(0))
	if err != nil {
		return err
	}
	r, err := again(ctx, old.Settings, *dir)
	if err != nil && !errors.Is(err, errBroken) && !errors.Is(err, errVoid) {
		return err
	}
	differences := r.Differs(old)
	for _, d := range differences {
		fmt.Println("it came out differently:", d)
	}
	if len(differences) > 0 {
		return errDiffers
	}
	fmt.Printf("it came out as at commit %s: %d violations, %d kinds of faults\n", old.Commit, old.Violations, len(old.Faults))
	return nil
}

func again(ctx context.Context, settings report.Settings, dir string) (*report.Report, error) {
	if settings.Command == "boots" {
		r := &report.Report{Settings: settings}
		return r, newBootRuns().run(ctx, r, dir)
	}
	if plays(settings.Command) != nil {
		return nil, fmt.Errorf("to play scenes again: ctrun %s --seed %d --only %s", settings.Command, settings.Seed, problem.Word(settings.Only))
	}
	s, err := shapeOf(settings.Command)
	if err != nil {
		return nil, err
	}
	if settings.For == 0 { // there is no report
		settings.For, settings.Machines = s.lasts, s.machines
	}
	r := &report.Report{Settings: settings}
	return r, s.run(ctx, r, dir, false, 0)
}

func usage(flags *flag.FlagSet, line string) func() {
	return func() {
		fmt.Fprintln(flags.Output(), "usage: ctrun", line)
		flags.PrintDefaults()
	}
}
