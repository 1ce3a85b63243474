package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/sim"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/internal/problem"
)

// A simulation is one call of ctrun sim or ctrun search.
type simulation struct {
	program                sim.Program
	shape, recipes, kinds  string // restrict the plans that seeds draw
	repeat, shrink, atOnce int
	dir                    string // for the plans and logs of failures
	logs                   bool

	mu                     sync.Mutex
	runs, differing        int
	failures               []failedPlan // those that known.txt does not explain
	faults, counts, known  map[string]int
	took, lasted, recovery time.Duration
	worked, judged         time.Duration
}

// A failedPlan is a plan's seed and shape, with its first violation.
type failedPlan struct {
	seed  uint64
	shape string
	first plan.Violation
}

// newSimulation returns a simulation, and defines the flags that both commands have.
func newSimulation(flags *flag.FlagSet) *simulation {
	s := &simulation{faults: map[string]int{}, counts: map[string]int{}, known: map[string]int{}}
	flags.StringVar(&s.shape, "shape", "", "box, pair, two, three, five, served, fleet or boots; if empty, the seed decides")
	flags.StringVar(&s.recipes, "only", "", "these `recipes` only, with commas between them")
	flags.StringVar(&s.kinds, "faults", "", "these `kinds` of faults only, with commas between them")
	flags.IntVar(&s.atOnce, "at-once", runtime.NumCPU(), "how many runs there are at a time")
	flags.StringVar(&s.dir, "report", "", "the `directory` for the plans and logs of failures; if empty, a new one")
	return s
}

// runSim plays the plans of fixed seeds, or those in files. It fails if one of them does.
func runSim(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("sim", flag.ExitOnError)
	s := newSimulation(flags)
	seeds := flags.String("seeds", "", "a `seed`, or a range such as 1-100")
	debug := flags.Bool("debug", false, "the logs also have each operation, and the goroutines of a site that is stuck")
	profile := flags.String("profile", "", "write a profile of the last run into this `file`")
	flags.IntVar(&s.repeat, "repeat", 1, "play each plan so often, and demand the same history")
	flags.IntVar(&s.shrink, "shrink", 30, "how many runs may be spent on shortening a plan that fails")
	flags.BoolVar(&s.logs, "log", false, "print the whole log of each run")
	flags.Usage = usage(flags, "sim [--seeds 1-100] [--repeat 2] [PLAN]...")
	flags.Parse(args)
	var plans []plan.Plan
	for _, file := range flags.Args() {
		text, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("read a plan (flags go before the plans): %w", err)
		}
		p, err := plan.Parse(string(text))
		if err != nil {
			return fmt.Errorf("the plan %s: %w", file, err)
		}
		plans = append(plans, p)
	}
	first, last, err := seedRange(*seeds, len(plans))
	if err != nil {
		return err
	}
	err = s.playAll(ctx, []string{fmt.Sprint("--debug=", *debug), "--profile=" + *profile}, func(yield func(plan.Plan) bool) {
		for _, p := range plans {
			if !yield(p) {
				return
			}
		}
		for seed := first; seed <= last; seed++ {
			if !yield(s.planOf(seed)) {
				return
			}
		}
	})
	return errors.Join(err, s.verdict())
}

// planOf returns the plan that a seed draws.
func (s *simulation) planOf(seed uint64) plan.Plan {
	return plan.Plan{Seed: seed, Draw: true, Shape: s.shape, Recipes: list(s.recipes), Kinds: list(s.kinds)}
}

// playAll builds the simulation, plays the plans with these arguments, and prints the totals.
func (s *simulation) playAll(ctx context.Context, args []string, plans iter.Seq[plan.Plan]) error {
	tmp, err := os.MkdirTemp("", "sim-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	fmt.Println("building the simulation; the first time that takes minutes")
	if s.program, err = sim.Build(ctx, tmp, nil); err != nil {
		return err
	}
	s.program.Args = args
	defer s.printTotals()
	return each(ctx, s.atOnce, plans, s.play)
}

func list(text string) (all []string) {
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			all = append(all, item)
		}
	}
	return all
}

func seedRange(text string, plans int) (first, last uint64, err error) {
	if text == "" && plans > 0 {
		return 1, 0, nil
	}
	from, to, _ := strings.Cut(text, "-")
	first, err1 := strconv.ParseUint(strings.TrimSpace(from), 10, 63)
	last, err2 := strconv.ParseUint(strings.TrimSpace(cmp.Or(to, from)), 10, 63)
	if err1 != nil || err2 != nil || last < first {
		return 0, 0, fmt.Errorf("--seeds is %q: say what to play, as in ctrun sim --seeds 1-100, or ctrun sim FILE", text)
	}
	return first, last, nil
}

// each calls do for all values, so many at a time, until the first error.
func each[T any](ctx context.Context, atOnce int, all iter.Seq[T], do func(context.Context, T) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var running sync.WaitGroup
	turn := make(chan struct{}, max(atOnce, 1))
	for v := range all {
		turn <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-turn }()
			if err := do(ctx, v); err != nil {
				fail(err)
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// announceShrinking tells of a failure at once, since the search for a shorter plan may take an hour.
func (s *simulation) announceShrinking(r plan.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shrink > 0 {
		fmt.Printf("shortening the plan of seed %d, which breaks %q\n", r.Plan.Seed, r.Violations[0].Rule)
	}
}

func (s *simulation) play(ctx context.Context, p plan.Plan) error {
	r, took, err := s.program.Run(ctx, p)
	outcome, differs := "ok", false
	for i := 1; i < s.repeat && err == nil; i++ {
		var again plan.Result
		again, _, err = s.program.Run(ctx, r.Plan)
		differs = differs || again.Hash != r.Hash
	}
	if err != nil {
		return err
	}
	short := r
	known := ""
	faults := 0
	if len(r.Violations) > 0 {
		known, outcome = sim.Known(r), "FAILED"
		if known != "" {
			outcome = "known: " + known
		} else {
			s.announceShrinking(r)
			short = plan.Shrink(r, s.shrink, func(p plan.Plan) plan.Result { r, _, _ := s.program.Run(ctx, p); return r })
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for kind, n := range r.Faults {
		s.faults[kind] += n
		faults += n
	}
	for what, n := range r.Counts {
		s.counts[what] += n
	}
	s.runs, s.took, s.lasted, s.recovery = s.runs+1, s.took+took, s.lasted+r.Lasted, max(s.recovery, r.Recovery)
	if differs {
		s.differing++
		outcome += "; IT DID NOT REPEAT ITSELF"
	}
	s.worked += r.Worked
	s.judged += r.Judged
	if s.logs {
		fmt.Print(r.Log)
	}
	fmt.Printf("seed %-5d %-6s %2d faults in %3.0f s, %4.1f s of a processor, history %016x: %s\n", r.Plan.Seed, r.Plan.Shape, faults, r.Lasted.Seconds(), took.Seconds(), r.Hash, outcome)
	if known != "" {
		s.known[known]++
	} else if len(r.Violations) > 0 {
		s.failures = append(s.failures, failedPlan{r.Plan.Seed, r.Plan.Shape, r.Violations[0]})
		return s.explain(short)
	}
	return nil
}

// explain prints a failure, and keeps its plan and its log.
func (s *simulation) explain(r plan.Result) (err error) {
	if s.dir == "" {
		s.dir, err = os.MkdirTemp("", "report-")
	}
	file := filepath.Join(s.dir, fmt.Sprint(r.Plan.Seed))
	if err := errors.Join(err, os.MkdirAll(s.dir, 0o755), os.WriteFile(file+".plan", []byte("# "+r.Violations[0].Rule+"\n"+r.Plan.String()), 0o644), os.WriteFile(file+".log", []byte(r.Log), 0o644)); err != nil {
		return err
	}
	lines := strings.SplitAfter(r.Log, "\n")
	end := slices.IndexFunc(lines, func(line string) bool {
		at, _ := strconv.ParseFloat(strings.TrimSpace(line[:min(10, len(line))]), 64)
		return at > r.Violations[0].At.Seconds()
	})
	if end < 0 {
		end = len(lines)
	}
	text := "the shortest plan that was found to fail:\n" + r.Plan.String() + "the logs before it failed; all are in " + file + ".log:\n" + strings.TrimSuffix(strings.Join(lines[max(0, end-20):end], ""), "\n") + "\n"
	for _, v := range r.Violations {
		text += "BROKEN at " + v.String() + "\n"
	}
	for line := range strings.Lines(text + "to repeat it: go run ./cmd/ctrun sim --shrink 0 " + problem.ShellQuote(file+".plan")) {
		fmt.Printf("    %.1500s\n", strings.TrimSuffix(line, "\n"))
	}
	return nil
}

func (s *simulation) printTotals() {
	if s.runs == 0 {
		return
	}
	for i, counts := range []map[string]int{s.faults, s.counts, s.known} {
		var all []string
		for _, what := range slices.Sorted(maps.Keys(counts)) {
			all = append(all, fmt.Sprint(what, " ", counts[what]))
		}
		fmt.Printf("%s: %s\n", []string{"faults", "counts", "known"}[i], cmp.Or(strings.Join(all, ", "), "none"))
	}
	fmt.Printf("%d faults in %v of simulated time and %v of a processor: %.0f an hour on two; the longest recovery took %v\n",
		sumCounts(s.faults), s.lasted.Round(time.Second), s.took.Round(time.Second), s.faultsPerHour(), s.recovery.Round(time.Second))
	if s.worked > 0 {
		fmt.Printf("the recipes were judged for %.1f %% of the time in which they worked\n", 100*s.judged.Seconds()/s.worked.Seconds())
	}
}

func sumCounts(counts map[string]int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

// faultsPerHour is the rate on two processors.
func (s *simulation) faultsPerHour() float64 {
	return 2 * float64(sumCounts(s.faults)) / s.took.Hours()
}

// verdict returns an error if a plan has failed, or has not repeated itself.
func (s *simulation) verdict() error {
	if s.runs == 0 {
		return nil
	}
	fmt.Printf("sim: %d passed, %d failed\n", s.runs-len(s.failures), len(s.failures))
	switch {
	case len(s.failures) > 0:
		return errBroken
	case s.differing > 0:
		return errDiffers
	}
	return figure.Keep([]figure.Row{figure.AtLeast("faults an hour", s.faultsPerHour(), "", 10_000, "")})
}
