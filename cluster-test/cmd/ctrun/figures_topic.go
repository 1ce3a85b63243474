package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// timedSubscriber is the subscriber of the topic load that gets every message, and is never slow.
const timedSubscriber = 2

// guardedSubscribers kills the program that has a subscriber's name, under its guard, and measures until
// the next one handles a message.
func guardedSubscribers(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	const kind = "kill guarded"
	defer func(was bool) { st.site.Guarded = was }(st.site.Guarded)
	st.site.Guarded = true
	c, err := st.site.NewCluster(ctx, st.seed, "topic")
	if err != nil {
		return r, nil, err
	}
	possible, skips := c.Possible()
	i := slices.IndexFunc(possible, func(p rig.Fault) bool { return p.Kind == kind })
	if i < 0 {
		return r, nil, errors.Join(skipped{skips[kind]}, c.Close())
	}
	times := 30
	if st.trial > 0 {
		times = min(times, max(st.trial, 2)) // one may befall the first machine
	}
	for n := 0; n < times && err == nil; n++ {
		var has *rig.Node
		if has, err = subscribing(ctx, c); err == nil {
			err = errors.Join(c.Inflict(ctx, possible[i], has, time.Second), c.Ready(ctx))
		}
	}
	err = errors.Join(err, c.Close())
	h, rerr := history.Read(c.Histories)
	r.Parts = []report.Part{{Recipe: "topic", Verdict: judge.Topics(history.Of(h, "topic"))}}
	var took []time.Duration
	heard := timedMessages(h)
	for _, f := range h {
		next := slices.IndexFunc(heard, func(o history.Op) bool { return f.Kind == judge.Fault && o.Call > f.Call && o.Process != f.Name })
		guarded := !strings.HasPrefix(f.Name, c.Nodes[0].Name()+".") // the first machine has no peer guard
		if next > 0 && heard[next-1].Process == f.Name && guarded {
			took = append(took, time.Duration(heard[next].Call-f.Call))
		}
	}
	if len(took) == 0 {
		return r, nil, errors.Join(err, rerr, errors.New("no subscriber was killed"))
	}
	what := fmt.Sprintf("guarded subscriber killed %d times → the next one handles", len(took))
	return r, []figure.Row{
		figure.AtMost(what, figure.Milliseconds(figure.Quantile(took, 0.5)), "ms", 200, "p50"),
		figure.Print(what+", the longest", figure.Milliseconds(slices.Max(took)), "ms"),
	}, errors.Join(err, rerr)
}

func timedMessages(h []history.Op) []history.Op {
	return slices.DeleteFunc(slices.Clone(h), func(o history.Op) bool {
		return o.Kind != judge.Receive || o.Name != "long" || o.Client != timedSubscriber
	})
}

// subscribing lets the cluster work for a while, and returns the node that has that subscriber's name.
func subscribing(ctx context.Context, c *rig.Cluster) (*rig.Node, error) {
	for {
		if err := sleep(ctx, time.Second+rand.N(time.Second)); err != nil {
			return nil, err
		}
		h, err := history.Read(c.Histories)
		if err != nil {
			return nil, err
		}
		heard := timedMessages(h)
		for _, n := range c.Nodes {
			if len(heard) > 0 && strings.HasPrefix(heard[len(heard)-1].Process, n.Name()+".") {
				return n, nil
			}
		}
	}
}
