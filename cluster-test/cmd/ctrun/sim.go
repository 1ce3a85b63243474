package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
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

// A simulation is one call of ctrun sim.
type simulation struct {
	program                sim.Program
	repeat, shrink, atOnce int
	dir                    string // for the plans and logs of failures
	logs                   bool

	mu                      sync.Mutex
	runs, failed, differing int
	faults, counts, known   map[string]int
	took, lasted, recovery  time.Duration
	worked, judged          time.Duration
}

// runSim plays random plans, or those in files.
func runSim(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("sim", flag.ExitOnError)
	s := &simulation{faults: map[string]int{}, counts: map[string]int{}, known: map[string]int{}}
	seeds := flags.String("seeds", "", "a `seed`, or a range such as 1-100; with --for the default is a random one and those after it")
	lasts := flags.Duration("for", 0, "begin no run after this time")
	shape := flags.String("shape", "", "box, pair, two, three, five, served, fleet or boots; if empty, the seed decides")
	only := flags.String("only", "", "these `recipes` only, with commas between them")
	faults := flags.String("faults", "", "these `kinds` of faults only, with commas between them")
	debug := flags.Bool("debug", false, "the logs also have each operation, and the goroutines of a site that is stuck")
	profile := flags.String("profile", "", "write a profile of the last run into this `file`")
	flags.IntVar(&s.repeat, "repeat", 1, "play each plan so often, and demand the same history")
	flags.IntVar(&s.shrink, "shrink", 30, "how many runs may be spent on shortening a plan that fails")
	flags.IntVar(&s.atOnce, "at-once", runtime.NumCPU(), "how many runs there are at a time")
	flags.StringVar(&s.dir, "report", "", "the `directory` for the plans and logs of failures; if empty, a new one")
	flags.BoolVar(&s.logs, "log", false, "print the whole log of each run")
	flags.Usage = usage(flags, "sim [--seeds 1-100] [--for 10m] [--repeat 2] [PLAN]...")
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
	first, last, err := seedRange(*seeds, *lasts, len(plans))
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("", "sim-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	fmt.Println("building the simulation; the first time that takes minutes")
	if s.program, err = sim.Build(ctx, tmp, nil); err != nil {
		return err
	}
	s.program.Args = []string{fmt.Sprint("--debug=", *debug), "--profile=" + *profile}
	began := time.Now()
	err = each(ctx, s.atOnce, func(yield func(plan.Plan) bool) {
		for _, p := range plans {
			if !yield(p) {
				return
			}
		}
		for seed := first; seed <= last && (*lasts == 0 || time.Since(began) < *lasts); seed++ {
			if !yield(plan.Plan{Seed: seed, Draw: true, Shape: *shape, Recipes: list(*only), Kinds: list(*faults)}) {
				return
			}
		}
	}, s.play)
	return errors.Join(err, s.sum())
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

func seedRange(text string, lasts time.Duration, plans int) (first, last uint64, err error) {
	switch {
	case text == "" && lasts > 0:
		return rand.Uint64N(1e9), math.MaxInt64, nil
	case text == "" && plans > 0:
		return 1, 0, nil
	}
	from, to, _ := strings.Cut(text, "-")
	first, err1 := strconv.ParseUint(strings.TrimSpace(from), 10, 63)
	last, err2 := strconv.ParseUint(strings.TrimSpace(cmp.Or(to, from)), 10, 63)
	if err1 != nil || err2 != nil || last < first {
		return 0, 0, fmt.Errorf("--seeds is %q: say what to play, as in ctrun sim --seeds 1-100, ctrun sim --for 10m, or ctrun sim FILE", text)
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
		s.failed++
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

func (s *simulation) sum() error {
	if s.runs == 0 {
		return nil
	}
	total := 0
	for _, n := range s.faults {
		total += n
	}
	for i, counts := range []map[string]int{s.faults, s.counts, s.known} {
		var all []string
		for _, what := range slices.Sorted(maps.Keys(counts)) {
			all = append(all, fmt.Sprint(what, " ", counts[what]))
		}
		fmt.Printf("%s: %s\n", []string{"faults", "counts", "known"}[i], cmp.Or(strings.Join(all, ", "), "none"))
	}
	rate := 2 * float64(total) / s.took.Hours()
	fmt.Printf("%d faults in %v of simulated time and %v of a processor: %.0f an hour on two; the longest recovery took %v\n",
		total, s.lasted.Round(time.Second), s.took.Round(time.Second), rate, s.recovery.Round(time.Second))
	if s.worked > 0 {
		fmt.Printf("the recipes were judged for %.1f %% of the time in which they worked\n", 100*s.judged.Seconds()/s.worked.Seconds())
	}
	fmt.Printf("sim: %d passed, %d failed\n", s.runs-s.failed, s.failed)
	switch {
	case s.failed > 0:
		return errBroken
	case s.differing > 0:
		return errDiffers
	}
	return figure.Keep([]figure.Row{figure.AtLeast("faults an hour", rate, "", 10_000, "")})
}
