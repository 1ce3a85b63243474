package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/stranger"
)

// strangers sends idle connections and garbage to every port of one node after another, in turns
// with quiet times.
func strangers(ctx context.Context, st *stage) (r report.Run, rows []figure.Row, err error) {
	const turn = 10 * time.Second
	c, err := st.site.NewCluster(ctx, st.seed, "steady")
	if err != nil {
		return r, nil, err
	}
	if c.NoNetwork != nil {
		return r, nil, errors.Join(skipped{c.NoNetwork}, c.Close())
	}
	garbage := stranger.Garbage(st.seed)
	var begins []int64 // of turns, each second one with strangers
	gained, lives := 0.0, 0
	for _, n := range c.Nodes {
		begins = append(begins, history.Now())
		if err = sleep(ctx, turn); err != nil {
			break
		}
		begins = append(begins, history.Now())
		before, berr := n.ResidentMiB()
		said, derr := disturb(ctx, c, n, turn, garbage)
		after, aerr := n.ResidentMiB()
		if err = errors.Join(berr, derr, aerr); err != nil {
			break
		}
		gained = max(gained, after-before)
		st.say("%s has %.0f MiB, and had %.0f; %s", n.Name(), after, before, said)
	}
	for _, n := range c.Nodes {
		if n.Runs() {
			lives++
		}
	}
	if err = errors.Join(err, c.Close()); err != nil {
		return r, nil, err
	}
	if r, err = lockRun(c); err != nil {
		return r, nil, err
	}
	var took [2][]time.Duration // in quiet turns and in others
	for _, o := range r.History {
		for i, begin := range begins {
			if o.Kind == judge.Put && begin <= o.Call && o.Call < begin+int64(turn) {
				took[i%2] = append(took[i%2], time.Duration(o.Return-o.Call))
			}
		}
	}
	const what = "garbage, slow and excess connections: "
	return r, []figure.Row{
		figure.AtLeast(what+"nodes that live", float64(lives), "of 3", 3, ""),
		figure.AtMost(what+"memory that a node gained", gained, "MiB", 64, ""),
		figure.NoSlower(fmt.Sprintf("%sa write, p99 of %d", what, len(took[1])), figure.Milliseconds(figure.Quantile(took[1], 0.99)),
			figure.Milliseconds(figure.Quantile(took[0], 0.99)), "ms", 2, "a quiet turn"),
	}, nil
}

// disturb lets strangers come to all ports of a node, and says what they did.
func disturb(ctx context.Context, c *rig.Cluster, n *rig.Node, lasts time.Duration, garbage [][]byte) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, lasts)
	defer cancel()
	var did stranger.Deeds
	errs := make(chan error)
	ports := n.Ports()
	for _, port := range ports {
		go func() { errs <- c.Stranger(func() { did.Crowd(ctx, port, 2000) }) }()
		go func() { errs <- c.Stranger(func() { did.Throw(ctx, port, garbage) }) }()
	}
	var all error
	for range 2 * len(ports) {
		all = errors.Join(all, <-errs)
	}
	return did.String(), all
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
