package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
	"github.com/quorate/quorate/cluster-test/rig"
)

// transactionsUnderKills kills the raft leader again and again, while all processes run the bank at full load.
func transactionsUnderKills(ctx context.Context, st *stage) (r report.Run, _ []figure.Row, err error) {
	c, err := st.site.NewCluster(ctx, st.seed, "bank")
	if err != nil {
		return r, nil, err
	}
	kill := rig.Faults[slices.IndexFunc(rig.Faults, func(f rig.Fault) bool { return f.Kind == "kill leader" })]
	times := 30
	if st.trial > 0 {
		times = min(times, st.trial)
	}
	for n := 0; n < times && err == nil; n++ {
		var leader *rig.Node
		if leader, err = c.Leader(ctx); err == nil {
			err = errors.Join(c.Inflict(ctx, kill, leader, 500*time.Millisecond), c.Ready(ctx), sleep(ctx, 500*time.Millisecond+rand.N(time.Second)))
		}
	}
	if err == nil {
		err = finish(ctx, c)
	}
	if err != nil {
		c.Kill()
	}
	err = errors.Join(err, c.Close())
	h, rerr := history.Read(c.Histories)
	v := judge.Bank(judge.OnRealHost(history.Of(h, "bank")))
	r.History = h
	r.Parts = []report.Part{{Recipe: "bank", Verdict: v}}
	var kills, transfers int64
	for _, o := range h {
		switch {
		case o.Kind == judge.Fault && o.Live:
			kills++
		case o.Kind == judge.Ledger:
			transfers = o.N
		}
	}
	if transfers == 0 {
		return r, nil, errors.Join(err, rerr, errors.New("no ledger has a transfer"))
	}
	what := fmt.Sprintf("transactions, raft leader killed %d times", kills)
	return r, []figure.Row{
		figure.Print(what+": transfers", float64(transfers), "transfers"),
		figure.AtMost(what+": wrong records, jobs, messages or counts", float64(len(v.Violations)), "violations", 0, ""),
	}, errors.Join(err, rerr)
}
