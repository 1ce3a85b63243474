package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/bench/formation"
	"github.com/quorate/quorate/cluster-test/failover"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A scene is a scenario that yields some figures. Its run has histories, from which the report
// takes its figures as from any other run, and rows of its own.
type scene struct {
	name string
	most time.Duration // it takes, beside what busy-host was given
	run  func(context.Context, *stage) (report.Run, []figure.Row, error)
}

// A stage is where scenes are played.
type stage struct {
	site  *rig.Site
	seed  uint64
	busy  time.Duration // how long the busy program goes on
	heap  int           // and its heap, in MiB
	trial int           // if not 0, how often a fault happens at most
	say   func(format string, args ...any)
}

var scenes = []scene{
	{"failover-killed", 25 * time.Minute, failure{name: "leader killed", Loss: failover.Loss{Times: 100}, demand: fasterBy(20)}.play},
	{"failover-slow-disk", 15 * time.Minute, failure{name: "leader killed, each sync takes 20 ms", Loss: failover.Loss{Times: 40, Sync: 20 * time.Millisecond}, demand: fasterBy(4)}.play},
	{"failover-far", 15 * time.Minute, failure{name: "leader killed, a round trip takes 100 ms", Loss: failover.Loss{Times: 20, Together: true, Delay: 50 * time.Millisecond}, off: true, demand: farApart}.play},
	{"failover-stopped", 10 * time.Minute, failure{name: "leader stopped by SIGSTOP", Loss: failover.Loss{Times: 25, Together: true, How: failover.Stopped}, off: true, demand: noSlower}.play},
	{"failover-cut", 10 * time.Minute, failure{name: "cable of the leader out", Loss: failover.Loss{Times: 25, Together: true, How: failover.Cut}, off: true, demand: noSlower}.play},
	{"failover-power", 20 * time.Minute, powerCuts},
	{"failover-graceful", 10 * time.Minute, gracefulStops},
	{"failover-unnoticed", 15 * time.Minute, unnoticedStops},
	{"failover-guarded", 10 * time.Minute, guardedHolders},
	{"subscriber-guarded", 10 * time.Minute, guardedSubscribers},
	{"transactions-killed", 15 * time.Minute, transactionsUnderKills},
	{"leader-stopped", 10 * time.Minute, faults{kind: "stop leader", times: 30, from: time.Second, to: 2 * time.Second}.play},
	// Until the next holder has the lock, or there is no sample.
	{"holder-killed", 15 * time.Minute, faults{kind: "kill", times: 30, from: 6500 * time.Millisecond, to: 7 * time.Second}.play},
	{"leading-holder-killed", 10 * time.Minute, faults{kind: "kill leader", times: 10, from: 10500 * time.Millisecond, to: 11 * time.Second}.play},
	{"partition-healed", 20 * time.Minute, faults{kind: "isolate", anyone: true, times: 30, from: 5 * time.Second, to: 10 * time.Second}.play},
	{"strangers", 10 * time.Minute, strangers},
	{"idle", 10 * time.Minute, func(ctx context.Context, st *stage) (report.Run, []figure.Row, error) {
		rows, err := formation.Written(ctx, time.Minute, 3*time.Minute, st.say)
		return report.Run{}, rows, err
	}},
	{"busy-host", 15 * time.Minute, busyHost},
}

// runFigures measures the figures of faults on real processes.
func runFigures(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("figures", flag.ExitOnError)
	r := &report.Report{Settings: report.Settings{Command: "figures"}}
	st := &stage{}
	names := ""
	for _, s := range scenes {
		names += " " + s.name
	}
	flags.StringVar(&r.Only, "only", "", "the scenes whose names match this `regexp` only, of\n"+names)
	flags.Uint64Var(&r.Seed, "seed", 0, "the seed of whom a fault befalls and when; 0 = a random one")
	flags.DurationVar(&r.For, "for", 10*time.Minute, "how long busy-host lasts")
	flags.IntVar(&st.heap, "heap", 4096, "the MiB of heap that it churns")
	flags.IntVar(&st.trial, "times", 0, "how often each fault happens at most; 0 = as often as a figure needs")
	dir := reportFlag(flags)
	all := flags.Bool("keep", false, "put histories and logs there although nothing is found")
	flags.Parse(args)
	chosen, err := regexp.Compile(r.Only)
	if err != nil {
		return err
	}
	if r.Seed == 0 {
		r.Seed = rand.Uint64N(1e6) + 1
	}
	if st.site, err = newSite(); err != nil {
		return err
	}
	st.seed, st.busy = r.Seed, r.For
	r.Commit, r.Hardware = report.Commit(), report.Hardware()
	fmt.Printf("seed %d, commit %s, %s\n", r.Seed, r.Commit, r.Hardware)
	var runs []report.Run
	var rows []figure.Row
	for _, s := range scenes {
		if !chosen.MatchString(s.name) {
			continue
		}
		run, own, serr := s.play(ctx, st)
		if skip, ok := errors.AsType[skipped](serr); ok {
			run.Skipped, serr = map[string]string{s.name: skip.Error()}, nil
		}
		runs, rows = append(runs, run), append(rows, own...)
		if serr != nil {
			err = fmt.Errorf("measure %s: %w", s.name, serr)
			break
		}
	}
	if len(runs) == 0 {
		return errors.Join(errors.New("there is no such scene; there are"+names), st.site.End(false))
	}
	r.Sum(runs)
	r.Rows = append(r.Rows, rows...)
	err = errors.Join(err, report.Print(os.Stdout, r, runs), verdict(r))
	for i := range runs {
		runs[i].History = nil // the page would have a dot for each of hundreds of thousands of writes
	}
	return errors.Join(err, save(r, *dir, *all || err != nil, st.site), st.site.End(false))
}

// skipped is why a scene cannot be played on this machine.
type skipped struct{ error }

func (s scene) play(ctx context.Context, st *stage) (report.Run, []figure.Row, error) {
	ctx, cancel := context.WithTimeout(ctx, s.most+st.busy)
	defer cancel()
	began := time.Now()
	st.say = func(format string, args ...any) {
		fmt.Printf("%-21s %5.1f s  %s\n", s.name, time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	st.say("begins; the machine's load is %s", figure.Load())
	run, rows, err := s.run(ctx, st)
	run.Name, run.Took = s.name, time.Since(began)
	st.say("is over; the machine's load is %s", figure.Load())
	return run, rows, err
}

// faults happen to a cluster under a light, steady load, one after the other, each
// when all is well again.
type faults struct {
	kind     string
	anyone   bool // may lead raft; else only who leads has the fault, or only who does not
	times    int
	from, to time.Duration // how long each lasts
}

func (f faults) play(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	c, err := st.site.NewCluster(ctx, st.seed, "steady")
	if err != nil {
		return r, nil, err
	}
	possible, skips := c.Possible()
	i := slices.IndexFunc(possible, func(p rig.Fault) bool { return p.Kind == f.kind })
	if i < 0 {
		return r, nil, errors.Join(skipped{skips[f.kind]}, c.Close())
	}
	fault, rnd := possible[i], rand.New(rand.NewPCG(st.seed, 2))
	times := f.times
	if st.trial > 0 {
		times = min(times, st.trial)
	}
	for i := 0; i < times && err == nil; i++ {
		if i%10 == 0 {
			st.say("%q happened %d of %d times", f.kind, i, times)
		}
		err = f.once(ctx, c, fault, rnd)
	}
	err = errors.Join(err, c.Close())
	r, rerr := lockRun(c)
	return r, nil, errors.Join(err, rerr)
}

// lockRun reads what happened to a cluster under the steady load, and judges its
// locks.
func lockRun(c *rig.Cluster) (r report.Run, err error) {
	r.History, err = history.Read(c.Histories)
	r.Parts = []report.Part{{Recipe: "lock", Verdict: judge.Locks(judge.OnRealHost(history.Of(r.History, "lock")))}}
	return r, err
}

func (f faults) once(ctx context.Context, c *rig.Cluster, fault rig.Fault, r *rand.Rand) error {
	if err := sleep(ctx, 500*time.Millisecond+time.Duration(r.Int64N(int64(time.Second)))); err != nil {
		return err
	}
	n, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	if !fault.Leader {
		choice := slices.DeleteFunc(slices.Clone(c.Nodes), func(o *rig.Node) bool { return o == n && !f.anyone })
		n = choice[r.IntN(len(choice))]
	}
	if err := c.Inflict(ctx, fault, n, f.from+time.Duration(r.Int64N(int64(f.to-f.from)))); err != nil {
		return err
	}
	return c.Ready(ctx)
}
