package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// runSearch plays new seeds for a time, and lists those that fail. A finding is no error: a long enough search always
// has one, so it cannot be a gate. It shrinks no plan either, since that may take an hour.
func runSearch(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("search", flag.ExitOnError)
	s := newSimulation(flags)
	lasts := flags.Duration("for", 10*time.Minute, "begin no run after this time; the build does not count")
	first := flags.Uint64("from", 0, "the first `seed`; if 0, a random one")
	flags.Usage = usage(flags, "search [--for 10m] [--report DIR]")
	flags.Parse(args)
	if flags.NArg() > 0 || *lasts <= 0 {
		return errors.New("a search takes a positive time and no plans, as in ctrun search --for 10m; ctrun sim FILE plays a plan")
	}
	from := cmp.Or(*first, 1+rand.Uint64N(1e9))
	err := s.playAll(ctx, nil, func(yield func(plan.Plan) bool) {
		for seed, began := from, time.Now(); time.Since(began) < *lasts; seed++ {
			if !yield(s.planOf(seed)) {
				return
			}
		}
	})
	if s.runs > 0 { // also after an interrupt
		s.printFindings(os.Stdout, from)
	}
	return err
}

// printFindings prints the rate of failures, and each failing seed with its first violation.
func (s *simulation) printFindings(w io.Writer, from uint64) {
	fmt.Fprintf(w, "search: %d of %d plans failed (%.2f %%), beginning at seed %d; known.txt explains %d more\n",
		len(s.failures), s.runs, 100*float64(len(s.failures))/float64(s.runs), from, sumCounts(s.known))
	slices.SortFunc(s.failures, func(a, b failedPlan) int { return cmp.Compare(a.seed, b.seed) })
	for _, f := range s.failures {
		violation, _, _ := strings.Cut(f.first.String(), "\n")
		fmt.Fprintf(w, "seed %d (%s) fails at %.300s\n", f.seed, f.shape, violation)
	}
	if len(s.failures) > 0 {
		fmt.Fprintf(w, "%s has their plans and logs; ctrun sim FILE shrinks a plan\n", s.dir)
	}
}
