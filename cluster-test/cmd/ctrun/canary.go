package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/mutant"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A canary is a build of this program, the application in it, that breaks a promise.
// The rig runs it, and the judges of the sound build must find out.
type canary struct {
	mutant.Entry
	recipe   string // or firstBoots, restoresName, or a command that has scenes
	machines string // that run from the start
	lasts    string // how long it is under load
	faults   string // with commas between them; of first boots, their kind; or the scene
}

const (
	canaryList = "canaries.txt"
	mutantsToo = "mutants"        // what --only calls them
	settling   = 30 * time.Second // for the end of a run; a bad build may never come to it
)

// A flight is the result of running a canary.
type flight struct {
	canary
	seeds  int // that it took
	found  *judge.Violation
	why    string // it was not found
	took   time.Duration
	report report.Run // of the last seed
}

// runCanary proves that the judges find the faults that they are meant to find.
func runCanary(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("canary", flag.ExitOnError)
	only := flags.String("only", "", "only canaries whose name matches this `regexp`; the mutants are called "+mutantsToo)
	seeds := flags.Int("seeds", 20, "with how many seeds a canary is run until it is found")
	budget := flags.Duration("budget", 0, "begin no further mutant after this time, in the order of the list; 0 = run all")
	dir := reportFlag(flags)
	flags.Parse(args)
	match, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	chosen, err := canaries(canaryList)
	if err != nil {
		return err
	}
	chosen = slices.DeleteFunc(chosen, func(c canary) bool { return !match.MatchString(c.Name) })
	if len(chosen) == 0 && !match.MatchString(mutantsToo) {
		return fmt.Errorf("there is no canary %q", *only)
	}
	r := &report.Report{Settings: report.Settings{Command: "canary", Only: *only, Seed: 1}, Commit: report.Commit(), Hardware: report.Hardware()}
	var flights []flight
	var runs []report.Run
	for _, c := range chosen {
		f := flight{canary: c}
		if err := f.fly(ctx, *seeds); err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
		flights, runs = append(flights, f), append(runs, f.report)
	}
	r.Sum(runs)
	r.Rows, r.Violations, r.Void = nil, 0, 0 // what the judges found was there
	for _, f := range flights {
		row := figure.AtMost(f.Name+": "+f.Promise, float64(f.seeds), "seeds", float64(*seeds), "")
		if f.found == nil {
			row.Met = false
			r.Violations++
		}
		r.Rows = append(r.Rows, row)
	}
	if err := table(os.Stdout, flights); err != nil {
		return err
	}
	if match.MatchString(mutantsToo) {
		fmt.Println("the mutants:")
		sum, err := mutant.Run(ctx, mutant.Options{Root: "..", Parallel: 2, Limit: time.Minute, Budget: *budget}, os.Stdout)
		if err != nil && !errors.Is(err, mutant.ErrNotAllRed) {
			return err
		}
		r.Violations += sum.Green + sum.Broken
		r.Rows = append(r.Rows, figure.AtMost(fmt.Sprintf("mutants that no test notices, of %d", sum.Red+sum.Green+sum.Broken), float64(sum.Green+sum.Broken), "mutants", 0, ""))
	}
	if *dir != "" {
		err = r.Write(*dir, runs)
	}
	return errors.Join(err, verdict(r))
}

// canaries reads the list. What must notice is a run: `run RECIPE TIME FAULT, FAULT`, with
// `on N` before the faults for more than three machines; or `run boots KIND`; or `run restores`;
// or `run truth SCENE`, or `run advice SCENE`.
func canaries(file string) (all []canary, err error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	entries, err := mutant.Parse(f, "run")
	if err != nil {
		return nil, fmt.Errorf("%s %w", file, err)
	}
	for _, e := range entries {
		words := strings.SplitN(e.By, " ", 3)
		if len(words) == 2 && words[0] == firstBoots {
			if _, err := bootSeeds(report.Settings{Inflict: words[1]}); err != nil {
				return nil, fmt.Errorf("%s line %d: %w", file, e.Line, err)
			}
			all = append(all, canary{Entry: e, recipe: firstBoots, faults: words[1]})
			continue
		}
		if command, scene, _ := strings.Cut(e.By, " "); plays(command) != nil {
			if _, err := choosePlays(command, scene, false); err != nil {
				return nil, fmt.Errorf("%s line %d: %w", file, e.Line, err)
			}
			all = append(all, canary{Entry: e, recipe: command, faults: scene})
			continue
		}
		if e.By == restoresName {
			all = append(all, canary{Entry: e, recipe: restoresName})
			continue
		}
		if len(words) < 3 {
			return nil, fmt.Errorf("%s line %d: the line is `run RECIPE TIME FAULT, FAULT`", file, e.Line)
		}
		c := canary{Entry: e, recipe: words[0], machines: fmt.Sprint(rig.Voters), lasts: words[1], faults: strings.ReplaceAll(words[2], ", ", ",")}
		if rest, ok := strings.CutPrefix(c.faults, "on "); ok {
			c.machines, c.faults, _ = strings.Cut(rest, " ")
		}
		_, err1 := choose(c.recipe)
		_, err2 := kindsOf(c.faults)
		_, err3 := time.ParseDuration(c.lasts)
		if err := errors.Join(err1, err2, err3); err != nil {
			return nil, fmt.Errorf("%s line %d: %w", file, e.Line, err)
		}
		all = append(all, c)
	}
	return all, nil
}

// fly builds the canary and runs it with one seed after the other until its broken
// promise is found.
func (f *flight) fly(ctx context.Context, seeds int) error {
	began := time.Now()
	defer func() { f.took = time.Since(began) }()
	say := func(format string, args ...any) {
		fmt.Printf("%-28s %5.1f s  %s\n", f.Name, time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	tmp, err := os.MkdirTemp("", "canary-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	program := "./cmd/ctrun"
	if f.recipe == firstBoots {
		program = "github.com/quorate/quorate/cmd/peer"
	}
	bin := filepath.Join(tmp, filepath.Base(program))
	if err := f.build(ctx, bin, program); err != nil {
		// It counts as not found, which fails the command after the other canaries have run.
		f.why = "it cannot be built"
		say("%v", err)
		return context.Cause(ctx)
	}
	say("is built")
	if f.recipe == firstBoots {
		return f.boot(ctx, bin, seeds)
	}
	for f.seeds < seeds && f.found == nil {
		f.seeds++
		dir := filepath.Join(tmp, fmt.Sprint(f.seeds))
		if err := f.once(ctx, bin, dir); err != nil {
			return err
		}
		if f.found == nil {
			say("seed %d: not found: %s", f.seeds, f.why)
			continue
		}
		say("seed %d: found: %s", f.seeds, f.found.Rule)
	}
	return nil
}

func (f *flight) build(ctx context.Context, bin, program string) error {
	root, err := filepath.Abs("..")
	if err != nil {
		return err
	}
	overlay, err := f.Overlay(root, filepath.Dir(bin))
	if err != nil {
		return err
	}
	// Each package above the change compiles the generic types of recipes again, which takes longer than
	// the run. That is quicker without inlining and debug information, and with fewer garbage collections.
	cmd := exec.CommandContext(ctx, "go", "build", "-overlay", overlay,
		"-gcflags=github.com/quorate/quorate/...=-l -dwarf=false", "-ldflags=-s -w", "-o", bin, program)
	cmd.Env = append(os.Environ(), "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build it: %w: %s", err, out)
	}
	return nil
}

// once runs the canary with one seed, and judges what it left in dir.
func (f *flight) once(ctx context.Context, bin, dir string) error {
	args := []string{"soak", "--only", f.recipe, "--machines", f.machines, "--faults", f.faults, "--for", f.lasts, "--settle", settling.String(), "--seed", fmt.Sprint(f.seeds)}
	if f.recipe == restoresName {
		args = []string{restoresName, "--times", "2"}
	}
	if plays(f.recipe) != nil {
		args = []string{f.recipe, "--only", f.faults, "--recipes", "lock", "--seed", fmt.Sprint(f.seeds)}
	}
	cmd := exec.CommandContext(ctx, bin, append(args, "--report", dir, "--keep")...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for this process, which ends the other in order
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return err
	}
	runs, err := judged(dir)
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	f.report, f.why = runs[0], "no promise was broken"
	f.report.Name = fmt.Sprintf("%s, seed %d", f.Name, f.seeds)
	if exit != nil && exit.ExitCode() == 2 {
		f.why = "it did not come to its end"
	}
	for i, p := range f.report.Parts {
		for _, v := range p.Verdict.Violations {
			if v.Rule == f.Promise {
				f.found = cmp.Or(f.found, &v)
			} else if f.found == nil {
				f.why = "but this: " + v.Rule
			}
		}
		const shown = 5
		f.report.Parts[i].Verdict.Violations = p.Verdict.Violations[:min(shown, len(p.Verdict.Violations))]
	}
	return nil
}

func table(out io.Writer, flights []flight) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\ncanary\tseeds\ttime\twhat was found")
	for _, f := range flights {
		found := "NOTHING: " + f.why
		if f.found != nil {
			found = f.found.Rule
		}
		fmt.Fprintf(w, "%s\t%d\t%.0f s\t%s\n", f.Name, f.seeds, f.took.Seconds(), found)
	}
	return w.Flush()
}
