package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
)

// busyHost measures a cluster while the raft leader's program keeps its garbage collector busy. That takes all
// processors, which the other nodes share here.
func busyHost(ctx context.Context, st *stage) (r report.Run, rows []figure.Row, err error) {
	c, err := st.site.NewCluster(ctx, st.seed, "steady")
	if err != nil {
		return r, nil, err
	}
	n, err := c.Leader(ctx)
	if err != nil {
		return r, nil, errors.Join(err, c.Close())
	}
	err = n.Churn(ctx, st.heap)
	term := c.Term(ctx)
	from := history.Now()
	idle := idleTime()
	st.say("%s has a heap of %d MiB, and goes on for %v", n.Name(), st.heap, st.busy)
	for end := time.Now().Add(st.busy); err == nil && time.Now().Before(end); {
		err = sleep(ctx, min(30*time.Second, time.Until(end)))
		mib, _ := n.ResidentMiB()
		st.say("%d raft leaders since, %.0f MiB", c.Term(ctx)-term, mib)
	}
	to := history.Now()
	idle = idleTime() - idle
	elections := c.Term(ctx) - term
	if err = errors.Join(err, c.Close()); err != nil {
		return r, nil, err
	}
	if r, err = lockRun(c); err != nil {
		return r, nil, err
	}
	var lostWithDefaultTTL, lostWithShortTTL int
	var putLatencies []time.Duration
	for _, o := range r.History {
		isLoss := o.Kind == judge.HolderSample && o.Result == history.No
		switch {
		case o.Call < from || o.Call > to:
		case isLoss && strings.HasPrefix(o.Name, app.Own):
			lostWithDefaultTTL++
		case isLoss:
			lostWithShortTTL++
		case o.Kind == judge.Put:
			putLatencies = append(putLatencies, time.Duration(o.Return-o.Call))
		}
	}
	what := fmt.Sprintf("busy host, %d MiB of heap, %v: ", st.heap, st.busy)
	return r, []figure.Row{
		figure.AtMost(what+"sessions lost, with the default TTL", float64(lostWithDefaultTTL), "", 0, ""),
		figure.Print(what+"locks lost with a TTL of 5 s", float64(lostWithShortTTL), ""),
		figure.Print(what+"changes of the raft leader", float64(elections), ""),
		figure.Print(what+"a write, p99", figure.Milliseconds(figure.Quantile(putLatencies, 0.99)), "ms"),
		figure.Print(what+"processors idle", idle.Seconds()/st.busy.Seconds(), "of them"),
	}, nil
}

// idleTime is the sum of the idle times of all processors.
func idleTime() time.Duration {
	text, _ := os.ReadFile("/proc/uptime")
	var up, idle float64
	fmt.Sscan(string(text), &up, &idle)
	return time.Duration(idle * float64(time.Second))
}
