package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/mutant"
	"github.com/quorate/quorate/cluster-test/sim"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

const (
	canaryList = "canaries.txt"

	toFind    = 2 * time.Minute // of a processor, for a canary in the simulation
	realSeeds = 20              // for one on real processes
)

// runCanary proves that the judges find the faults that they are meant to find. A canary is a build that
// breaks a promise.
func runCanary(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("canary", flag.ExitOnError)
	only := flags.String("only", "", "only canaries whose name matches this `regexp`")
	atOnce := flags.Int("at-once", runtime.NumCPU(), "how many canaries are simulated at a time")
	flags.Parse(args)
	match, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(canaryList)
	if err != nil {
		return err
	}
	all, err := mutant.Parse(strings.NewReader(string(text)), "run")
	if err != nil {
		return fmt.Errorf("%s %w", canaryList, err)
	}
	root, err := source(ctx)
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("", "canary-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	var tried, missed atomic.Int64
	fly := func(c mutant.Entry, find func() (string, error)) error {
		if !match.MatchString(c.Name) {
			return nil
		}
		found, err := find()
		tried.Add(1)
		if found == "" {
			missed.Add(1)
			found = "NOT FOUND"
		}
		fmt.Printf("%-40s %s: %s\n", c.Name, found, c.Promise)
		return err
	}
	isReal := func(c mutant.Entry) bool { return strings.HasPrefix(c.By, "smoke ") }
	simulated := slices.DeleteFunc(slices.Clone(all), isReal)
	if slices.ContainsFunc(simulated, func(c mutant.Entry) bool { return match.MatchString(c.Name) }) {
		changed, err := mutant.Share(root, simulated)
		if err != nil {
			return err
		}
		shared, err := sim.Build(ctx, tmp, changed)
		if err != nil {
			return err
		}
		if err := each(ctx, *atOnce, slices.Values(simulated), func(ctx context.Context, c mutant.Entry) error {
			return fly(c, func() (string, error) {
				own := sim.Program{Path: filepath.Join(tmp, c.Name)}
				defer os.Remove(own.Path)
				if err := mutant.Switch(slices.IndexFunc(simulated, func(o mutant.Entry) bool { return o.Name == c.Name }), shared.Path, own.Path); err != nil {
					return "", err
				}
				return findSimulated(ctx, own, c)
			})
		}); err != nil {
			return err
		}
	}
	for _, c := range all {
		if isReal(c) {
			if err := fly(c, func() (string, error) { return findReal(ctx, tmp, c) }); err != nil {
				return err
			}
		}
	}
	if tried.Load() == 0 {
		return fmt.Errorf("there is no canary %q", *only)
	}
	fmt.Printf("canaries: %d passed, %d failed\n", tried.Load()-missed.Load(), missed.Load())
	if missed.Load() > 0 {
		return errBroken
	}
	return nil
}

// findSimulated plays random plans until the canary's promise is broken. Its line is SHAPE RECIPE FAULT, FAULT.
func findSimulated(ctx context.Context, p sim.Program, c mutant.Entry) (string, error) {
	words := append(strings.SplitN(c.By, " ", 3), "", "")
	for seed, spent := uint64(1), time.Duration(0); spent < toFind; seed++ {
		r, took, err := p.Run(ctx, plan.Plan{Seed: seed, Draw: true, Shape: words[0], Recipes: list(words[1]), Kinds: list(words[2])})
		spent += took
		if err != nil {
			return "", fmt.Errorf("%s line %d: %w", canaryList, c.Line, err)
		}
		if spent < toFind && slices.ContainsFunc(r.Violations, func(v plan.Violation) bool { return v.Rule == c.Promise }) {
			return fmt.Sprintf("found by seed %d, after %.0f s of a processor", seed, spent.Seconds()), nil
		}
		if len(r.Violations) > 0 {
			fmt.Printf("%-40s seed %d breaks another promise: %s\n", c.Name, seed, r.Violations[0].Rule)
		}
	}
	return "", nil
}

// buildWith builds this program with that change.
func buildWith(ctx context.Context, c mutant.Entry, bin string) error {
	root, err := source(ctx)
	if err != nil {
		return err
	}
	overlay, err := c.Overlay(root, filepath.Dir(bin))
	if err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "go", "build", "-overlay", overlay, "-ldflags=-w", "-o", bin, "./cmd/ctrun").CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w: %s", c.Name, err, out)
	}
	return nil
}

// findReal runs the smoke with the canary. Its line is smoke RECIPE FAULT, FAULT.
func findReal(ctx context.Context, tmp string, c mutant.Entry) (string, error) {
	bin, words := filepath.Join(tmp, "ctrun"), append(strings.SplitN(c.By, " ", 3), "")
	if err := buildWith(ctx, c, bin); err != nil {
		return "", err
	}
	for seed := 1; seed <= realSeeds && ctx.Err() == nil; seed++ {
		cmd := exec.CommandContext(ctx, bin, "smoke", "--only", words[1], "--faults", words[2], "--for", "25s", "--seed", fmt.Sprint(seed), "--report", filepath.Join(tmp, "report"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for this process, which ends the other in order
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		if out, _ := cmd.CombinedOutput(); strings.Contains(string(out), "BROKEN: "+c.Promise) {
			return fmt.Sprint("found on real processes by seed ", seed), nil
		}
	}
	return "", context.Cause(ctx)
}
