// Package mutant makes changes to a module without writing to it, each of which
// breaks a promise, and demands that a test notices. The lists are the files called
// mutants.txt: the module's own, whose head says how a change is written, and one in
// each package that has mutants.
package mutant

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// Options say which mutants are run, and how.
type Options struct {
	Root     string        // of the module to change
	Match    string        // only mutants whose name matches this
	Parallel int           // mutants at once
	Limit    time.Duration // longest time for one test; one that hangs counts as red
	Budget   time.Duration // begin no further mutant after this time; 0 = run all
	Progress *log.Logger   // gets a line for each mutant as it ends; may be nil

	// Simulation, if set, runs the tests. Mutants whose test it does not have are left out.
	Simulation Simulation
}

// A Simulation builds tests and runs them in simulated time, with limits of its own.
type Simulation interface {
	Has(pkg, test string) bool
	Build(ctx context.Context, pkg string, changed map[string]string, bin string) error
	Run(ctx context.Context, pkg, bin, pattern string) (passed bool, output string, err error)
}

// A Sum counts the mutants of a run by their results.
type Sum struct{ Red, Green, Broken, Unrun int }

// ErrNotAllRed is what Run returns when at least one mutant is not red.
var ErrNotAllRed = errors.New("not every mutant turned its test red")

// Run makes the changes of Root's lists one after the other, runs the test that must
// notice each, and tells w.
func Run(ctx context.Context, o Options, w io.Writer) (Sum, error) {
	root, err := filepath.Abs(o.Root)
	if err != nil {
		return Sum{}, fmt.Errorf("find the module: %w", err)
	}
	chosen, err := choose(root, o.Match)
	if err != nil {
		return Sum{}, err
	}
	if o.Simulation != nil {
		chosen = slices.DeleteFunc(chosen, func(m mutant) bool { return !o.Simulation.Has(m.Package, m.Test) })
	}
	tmp, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return Sum{}, fmt.Errorf("make a directory for the changes: %w", err)
	}
	defer os.RemoveAll(tmp)
	r := runner{root: root, tmp: tmp, limit: o.Limit, progress: o.Progress, simulation: o.Simulation}
	begin := ctx
	if o.Budget > 0 {
		var cancel context.CancelFunc
		begin, cancel = context.WithTimeout(ctx, o.Budget)
		defer cancel()
	}
	outcomes := all(ctx, begin, r, chosen, max(1, o.Parallel))
	if ctx.Err() != nil {
		return Sum{}, context.Cause(ctx)
	}
	return report(w, outcomes)
}

// List tells w the promises of Root's lists and the tests that hold them.
func List(o Options, w io.Writer) error {
	chosen, err := choose(o.Root, o.Match)
	if err != nil {
		return err
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, m := range chosen {
		fmt.Fprintf(tw, "%s\t%s\t%s\n", m.Name, m.Promise, m.By)
	}
	return tw.Flush()
}

func choose(root, match string) ([]mutant, error) {
	re, err := regexp.Compile(match)
	if err != nil {
		return nil, fmt.Errorf("read -run: %w", err)
	}
	paths, err := lists(root)
	if err != nil {
		return nil, fmt.Errorf("look for the lists of mutants: %w", err)
	}
	var chosen []mutant
	where := map[string]string{}
	for _, path := range paths {
		all, err := readList(root, path)
		if err != nil {
			return nil, err
		}
		for _, m := range all {
			if first, ok := where[m.Name]; ok {
				return nil, fmt.Errorf("%s: the name %s is taken in %s", m.List, m.Name, first)
			}
			where[m.Name] = m.List
			if re.MatchString(m.Name) {
				chosen = append(chosen, m)
			}
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no mutant matches %q", match)
	}
	return chosen, nil
}

// lists are the module's mutants.txt and those of its packages. Nested modules and test data are
// skipped.
func lists(root string) (paths []string, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			if d.Name() == "mutants.txt" {
				paths = append(paths, path)
			}
		case path == root:
		case d.Name() == "testdata" || strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		default:
			if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil {
				return fs.SkipDir
			}
		}
		return nil
	})
	return paths, err
}

func readList(root, path string) ([]mutant, error) {
	name, err := filepath.Rel(root, path)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the list of mutants: %w", err)
	}
	defer f.Close()
	entries, err := Parse(f, "test")
	if err != nil {
		return nil, fmt.Errorf("%s %w", name, err)
	}
	var all []mutant
	for _, e := range entries {
		pkg, test, ok := strings.Cut(e.By, " ")
		if !ok {
			return nil, fmt.Errorf("%s line %d: %s: the line is `test ./package TestName`", name, e.Line, e.Name)
		}
		all = append(all, mutant{e, name, pkg, strings.TrimSpace(test)})
	}
	return all, nil
}

// A base is a build in which no mutant acts. It links each package's tests once, and runs each test
// once, for the first mutant that needs it.
type base struct {
	built map[string]func() (bin string, err error)
	sound map[string]func() (time.Duration, error)
}

func newBase(ctx context.Context, r runner, ms []mutant, name, overlay string) base {
	b := base{map[string]func() (string, error){}, map[string]func() (time.Duration, error){}}
	for i, m := range ms {
		if b.built[m.Package] == nil {
			bin := filepath.Join(r.tmp, fmt.Sprintf("%s.%d.test", name, i))
			b.built[m.Package] = sync.OnceValues(func() (string, error) { return bin, r.build(ctx, m.Package, overlay, bin) })
		}
		if b.sound[m.By] == nil {
			b.sound[m.By] = sync.OnceValues(func() (time.Duration, error) {
				bin, err := b.built[m.Package]()
				if err != nil {
					return 0, err
				}
				return r.sound(ctx, m, bin)
			})
		}
	}
	return b
}

// all runs the mutants in their order, n at once, and begins none once begin has ended. Only red is
// taken from the shared build: any other verdict comes from a build with the one change.
func all(ctx, begin context.Context, r runner, ms []mutant, n int) []outcome {
	var s shared
	if begin.Err() == nil {
		s = r.share(ctx, ms)
	}
	plain, switched := newBase(ctx, r, ms, "plain", ""), newBase(ctx, r, ms, "shared", s.overlay)
	one := func(m mutant) outcome {
		usual, err := switched.sound[m.By]()
		if number, ok := s.number[m.Name]; ok && err == nil {
			from, _ := switched.built[m.Package]() // sound has reported its error
			if o := r.try(ctx, m, usual, func(bin string) error { return Switch(number, from, bin) }); o.verdict == red {
				o.shared = true
				return o
			}
		}
		if err != nil && s.overlay != "" { // the copies may cost a function an allocation
			usual, err = plain.sound[m.By]()
		}
		if err != nil {
			return outcome{mutant: m, verdict: broken, why: err.Error()}
		}
		return r.try(ctx, m, usual, func(bin string) error { return r.buildAlone(ctx, m, bin) })
	}
	out := make([]outcome, len(ms))
	places := make(chan struct{}, n)
	var wg sync.WaitGroup
	for i, m := range ms {
		select {
		case places <- struct{}{}:
		case <-begin.Done():
		}
		if begin.Err() != nil {
			out[i] = outcome{mutant: m, verdict: unrun}
			continue
		}
		wg.Go(func() {
			defer func() { <-places }()
			out[i] = one(m)
			if r.progress != nil {
				r.progress.Printf("%d of %d: %s %s after %.1f s", i+1, len(ms), m.Name, out[i].verdict, out[i].took.Seconds())
			}
		})
	}
	wg.Wait()
	return out
}

func report(w io.Writer, outcomes []outcome) (Sum, error) {
	var sum Sum
	count := map[verdict]*int{red: &sum.Red, green: &sum.Green, broken: &sum.Broken, unrun: &sum.Unrun}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, o := range outcomes {
		*count[o.verdict]++
		if o.verdict == unrun {
			continue
		}
		fmt.Fprintf(tw, "%s\t%s\t%.1f s\t%s\t%s\n", o.verdict, o.mutant.Name, o.took.Seconds(), o.mutant.Test, o.mutant.Promise)
	}
	if err := tw.Flush(); err != nil {
		return sum, err
	}
	for _, o := range outcomes {
		if o.why != "" {
			fmt.Fprintf(w, "\n%s %s (%s line %d): %s\n", o.verdict, o.mutant.Name, o.mutant.List, o.mutant.Line, o.why)
		}
	}
	fmt.Fprintf(w, "mutants: %d red, %d green, %d broken", sum.Red, sum.Green, sum.Broken)
	if sum.Unrun > 0 {
		fmt.Fprintf(w, ", %d not run: the time was over", sum.Unrun)
	}
	fmt.Fprintln(w)
	if sum.Green+sum.Broken > 0 || sum.Red == 0 {
		return sum, ErrNotAllRed
	}
	return sum, nil
}
