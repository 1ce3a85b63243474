package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/failover"
	"github.com/quorate/quorate/cluster-test/mutant"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A failure is how a cluster loses its raft leader, and what is demanded of the time until
// both other nodes write again.
type failure struct {
	name string
	failover.Loss
	off    bool // beside our own cluster as it is without fast failover, and not beside stock etcd
	demand func(what string, ours, other failover.Samples) []figure.Row
}

func (f failure) play(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	if st.trial > 0 {
		f.Times = min(f.Times, st.trial)
	}
	beside := "stock etcd"
	if f.off {
		beside = "raft's own clock"
		if f.Beside, err = withoutHeirs(ctx, st.site); err != nil {
			return r, nil, err
		}
	}
	ours, other, err := failover.Measure(ctx, st.site, f.Loss, st.say)
	if errors.Is(err, rig.ErrNoNetwork) {
		return r, nil, skipped{err}
	}
	if len(other.Writes) == 0 {
		return r, nil, err
	}
	return r, append(f.demand(fmt.Sprintf("%s %d times → a write on both others, beside %s", f.name, len(ours.Writes), beside), ours, other),
		figure.Print(f.name+" → the longest call under way, p50", median(ours.Calls), "ms").Beside(median(other.Calls))), err
}

// A node that waits for raft's own clock takes the same time, however the leader died.
const noHeirs = `
[no-heirs]
promise  a leader whose process has ended is followed at once
run      figures
file     embed/internal/leadership/failover.go
-	f.disabled, f.catchUpEntries = !c.PreVote, c.SnapshotCatchUpEntries
+	f.disabled, f.catchUpEntries = true, c.SnapshotCatchUpEntries
`

// withoutHeirs builds this program anew, so that its nodes wait for raft's own clock.
func withoutHeirs(ctx context.Context, site *rig.Site) (bin string, err error) {
	bin = filepath.Join(site.Dir, "no-heirs")
	if _, err := os.Stat(bin); err == nil {
		return bin, nil
	}
	entries, err := mutant.Parse(strings.NewReader(noHeirs), "run")
	if err != nil {
		return "", err
	}
	return bin, buildWith(ctx, entries[0], bin)
}

func median(s []time.Duration) float64 { return at(s, 0.5) }

func at(s []time.Duration, q float64) float64 {
	return figure.Milliseconds(figure.Quantile(slices.Clone(s), q))
}

// fasterBy demands that the median is shorter than that of the other cluster by this factor.
func fasterBy(factor float64) func(string, failover.Samples, failover.Samples) []figure.Row {
	return func(what string, ours, other failover.Samples) []figure.Row {
		return []figure.Row{
			figure.Faster(what, median(ours.Writes), median(other.Writes), "ms", factor, "p50"),
			figure.Print(what+", p99", at(ours.Writes, 0.99), "ms").Beside(at(other.Writes, 0.99)),
		}
	}
}

// noSlower demands that a hanging leader is replaced as quickly as in a build without fast
// failover.
func noSlower(what string, ours, other failover.Samples) []figure.Row {
	return []figure.Row{
		figure.NoSlower(what, median(ours.Writes), median(other.Writes), "ms", 1.15, "p50"),
		figure.Print(what+", worst", at(ours.Writes, 1), "ms").Beside(at(other.Writes, 1)),
	}
}

// farApart bounds the median, and bounds the worst time by that of a build without fast failover.
func farApart(what string, ours, other failover.Samples) []figure.Row {
	return []figure.Row{
		figure.AtMost(what, median(ours.Writes), "ms", 600, "p50").Beside(median(other.Writes)),
		figure.NoSlower(what+", worst", at(ours.Writes, 1), at(other.Writes, 1), "ms", 1, ""),
	}
}

// gracefulStops compares the longest write call while the raft leader stops gracefully with that after a kill.
func gracefulStops(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	loss := failover.Loss{Times: 30, How: failover.Graceful}
	if st.trial > 0 {
		loss.Times = min(loss.Times, st.trial)
	}
	stopped, killed, err := failover.Measure(ctx, st.site, loss, st.say)
	if err != nil {
		return r, nil, err
	}
	const what = "leader stopped gracefully → the longest call, beside that after a kill"
	return r, []figure.Row{figure.NoSlower(what, median(stopped.Calls), median(killed.Calls), "ms", 2, "p50")}, nil
}

// unnoticedStops counts the writes that fail on the other nodes while raft leaders stop gracefully.
func unnoticedStops(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	loss := failover.Loss{Times: 30, How: failover.BothGraceful}
	if st.trial > 0 {
		loss.Times = min(loss.Times, st.trial)
	}
	ours, stock, err := failover.Measure(ctx, st.site, loss, st.say)
	if err != nil {
		return r, nil, err
	}
	what := fmt.Sprintf("%d graceful stops of the leader, beside stock etcd → ", loss.Times)
	return r, []figure.Row{
		figure.AtMost(what+"failed writes on the other nodes", float64(ours.Failed), "writes", 0, "").Beside(float64(stock.Failed)),
		figure.Print(what+"the longest call, p50", median(ours.Calls), "ms").Beside(median(stock.Calls)),
		figure.Print(what+"the duration of a stop, p50", median(ours.Stops), "ms").Beside(median(stock.Stops)),
	}, nil
}

// powerCuts are machines that lose power while they hold a lock.
func powerCuts(ctx context.Context, st *stage) (r report.Run, rows []figure.Row, err error) {
	times := 20
	if st.trial > 0 {
		times = min(times, st.trial)
	}
	for _, victim := range []string{"leader", "follower"} {
		ours, stock, err := failover.MeasurePowerCuts(ctx, st.site, times, victim == "leader")
		if err != nil {
			return r, rows, err
		}
		what := fmt.Sprintf("%s loses power %d times, beside stock etcd → ", victim, times)
		rows = append(rows,
			figure.Print(what+"a write on both others, p50", median(ours.Writes), "ms").Beside(median(stock.Writes)),
			figure.Print(what+"the next holder of its lock, TTL 10 s, p50", median(ours.Locks), "ms").Beside(median(stock.Locks)))
	}
	return r, rows, nil
}

// guardedHolders are programs under peer guard that hold a lock and are killed.
func guardedHolders(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	times := 50
	if st.trial > 0 {
		times = min(times, st.trial)
	}
	all, err := failover.Holders(ctx, st.site, times, st.say)
	if len(all) == 0 {
		return r, nil, err
	}
	what := fmt.Sprintf("guarded holder killed %d times, TTL 10 s → the next holder", len(all))
	return r, []figure.Row{
		figure.AtMost(what, median(all), "ms", 50, "p50"),
		figure.AtMost(what, at(all, 0.99), "ms", 150, "p99"),
	}, err
}
