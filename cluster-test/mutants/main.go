// Mutants makes each change of the lists called mutants.txt and runs the test that must notice:
//
//	cd cluster-test && go run ./mutants [-run REGEXP] [-j N] [-budget D] [-simulated] [-list] [-v]
//
// It exits 0 only if every mutant it ran turned its test red, and the same test
// is green without it. Nothing in the module is written: changes go in by
// `go test -overlay`. A change that does not compile proves nothing and counts
// as an error.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/mutant"
	"github.com/quorate/quorate/cluster-test/sim"
)

func main() {
	var o mutant.Options
	flag.StringVar(&o.Root, "root", "..", "root of the module to change")
	flag.StringVar(&o.Match, "run", "", "only mutants whose name matches this `regexp`")
	flag.IntVar(&o.Parallel, "j", 2, "mutants at once")
	list := flag.Bool("list", false, "list the promises and change nothing")
	flag.DurationVar(&o.Budget, "budget", 0, "begin no further mutant after this time, in the order of the list; 0 = run all")
	flag.DurationVar(&o.Limit, "limit", 2*time.Minute, "longest time for one test; one that hangs counts as red")
	verbose := flag.Bool("v", false, "name each mutant as it ends")
	simulated := flag.Bool("simulated", false, "only mutants whose test ctrun tests runs, and in simulated time as there")
	flag.Parse()
	if *simulated {
		root, err := filepath.Abs(o.Root)
		if err != nil {
			log.Fatal(err)
		}
		o.Simulation = sim.Tests{Root: root, Seed: 1, Extent: "all"}
	}
	if *verbose {
		o.Progress = log.New(os.Stderr, "", log.Ltime)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := func() error { _, err := mutant.Run(ctx, o, os.Stdout); return err }
	if *list {
		run = func() error { return mutant.List(o, os.Stdout) }
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		stop()
		os.Exit(1)
	}
}
