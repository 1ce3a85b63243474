package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/quorate/quorate/cluster-test/sim"
	"github.com/quorate/quorate/internal/testenv"
)

// A testRun is one call of ctrun tests.
type testRun struct {
	sim.Tests
	match          *regexp.Regexp
	atOnce         int
	verbose        bool
	passed, failed atomic.Int64
}

// runTests runs the tests for which [testenv.Simulated] is true.
func runTests(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("tests", flag.ExitOnError)
	r := &testRun{Tests: sim.Tests{Extent: "each"}}
	only := flags.String("run", "", "only tests whose name matches this `regexp`")
	flags.Uint64Var(&r.Seed, "seed", 1, "decides the order of goroutines, and all else that chance would decide")
	flags.IntVar(&r.atOnce, "at-once", runtime.NumCPU(), "how many tests run at a time")
	flags.BoolVar(&r.verbose, "v", false, "also print the output of tests that pass")
	flags.Usage = usage(flags, "tests [--run REGEXP] [--seed N] [PACKAGE]...")
	flags.Parse(args)
	if r.match, err = regexp.Compile(*only); err != nil {
		return fmt.Errorf("read --run: %w", err)
	}
	if r.Root, err = source(ctx); err != nil {
		return err
	}
	packages := flags.Args()
	if len(packages) == 0 {
		if packages, err = simulatedPackages(r.Root); err != nil {
			return err
		}
	}
	for _, pkg := range packages {
		if err := r.runPackage(ctx, pkg); err != nil {
			return err
		}
	}
	fmt.Printf("tests: %d passed, %d failed\n", r.passed.Load(), r.failed.Load())
	switch {
	case r.failed.Load() > 0:
		return errBroken
	case r.passed.Load() == 0:
		return fmt.Errorf("no simulated test matches %q; go test runs those in %s", *only, testenv.RealTimeList)
	}
	return nil
}

func simulatedPackages(root string) (packages []string, err error) {
	err = fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		for _, list := range testLists {
			if pkg, found := strings.CutSuffix(path, "/"+list); found && !slices.Contains(packages, pkg) {
				packages = append(packages, pkg)
			}
		}
		return err
	})
	return packages, err
}

var testLists = []string{testenv.RealTimeList, testenv.SimulatedOnlyList}

// readTestLists returns the tests in each of the package's lists. It fails if the package has no list.
func readTestLists(dir string) (map[string][]string, error) {
	lists := map[string][]string{}
	for _, list := range testLists {
		tests, err := testenv.ReadList(dir, list)
		if err == nil {
			lists[list] = tests
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	if len(lists) == 0 {
		return nil, fmt.Errorf("it has no %s", strings.Join(testLists, " or "))
	}
	return lists, nil
}

func (r *testRun) runPackage(ctx context.Context, pkg string) error {
	lists, err := readTestLists(filepath.Join(r.Root, pkg))
	if err != nil {
		return fmt.Errorf("%q is no package with simulated tests, such as node (flags go before the packages): %w", pkg, err)
	}
	tmp, err := os.MkdirTemp("", "tests-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	bin := filepath.Join(tmp, "test")
	if err := r.Build(ctx, pkg, nil, bin); err != nil {
		return err
	}
	tests, err := r.List(ctx, pkg, bin)
	if err != nil {
		return err
	}
	for list, names := range lists {
		for _, name := range names {
			if !slices.Contains(tests, name) {
				return fmt.Errorf("%s has no test %s: delete that line of its %s", pkg, name, list)
			}
		}
	}
	return each(ctx, r.atOnce, slices.Values(tests), func(ctx context.Context, name string) error {
		if !r.Has(pkg, name) || !r.match.MatchString(name) {
			return nil
		}
		return r.runTest(ctx, pkg, bin, name)
	})
}

func (r *testRun) runTest(ctx context.Context, pkg, bin, name string) error {
	passed, out, err := r.Run(ctx, pkg, bin, "^"+name+"$")
	if err != nil {
		return err
	}
	// .ci/run does not run this test in real time, so a skip would let it go untried.
	if skipped := strings.Contains(out, "--- SKIP: "); passed && !skipped {
		r.passed.Add(1)
		if r.verbose {
			fmt.Print(out)
		}
		return nil
	}
	r.failed.Add(1)
	fmt.Printf("%.50000s\nFAILED in simulated time: %s %s\n"+
		"    To repeat it: go run ./cmd/ctrun tests --seed %d --run '^%[3]s$' %[2]s\n"+
		"    If it needs what the simulation lacks, such as a child process, add it to %[2]s/%[5]s.\n",
		out, pkg, name, r.Seed, testenv.RealTimeList)
	return nil
}
