package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/rig"
)

// runStale deposes raft leaders by stopping them, and counts those that renewed
// their own leases when they woke, before they noticed. Such a renewal proves nothing, since the
// next leader may have ended the lease.
func runStale(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("stale-leader", flag.ExitOnError)
	trials := flags.Int("trials", 50, "how many leaders are deposed")
	flags.Parse(args)
	site, err := newSite()
	if err != nil {
		return err
	}
	h, err := staleTrials(ctx, site, *trials)
	if err = errors.Join(err, site.End(false)); err != nil {
		return err
	}
	got := judge.Proofs(h)
	least := *trials / 10
	fmt.Printf("%d leaders deposed; a renewal was accepted from %d by the keep-alive alone (at least %d, or it is void), from %d by the recipes' proof (none);\n"+
		"after %d of them the recipes' lease was renewed by a later leader (at least half, or it is void)\n",
		got.Deposed, got.Stale[judge.Alone], least, got.Stale[judge.WithRead], got.Sound[judge.WithRead])
	fmt.Printf("after %d of them another process lost a lease that it had renewed in time (none)\n", got.Robbed)
	switch {
	case got.Stale[judge.WithRead] > 0 || got.Robbed > 0:
		return errBroken
	case got.Stale[judge.Alone] < least || got.Deposed < *trials || 2*got.Sound[judge.WithRead] < *trials:
		return errVoid
	}
	return nil
}

func staleTrials(ctx context.Context, site *rig.Site, trials int) ([]history.Op, error) {
	c, err := site.NewCluster(ctx, 1, "proof")
	if err != nil {
		return nil, err
	}
	// Longer than between two proofs, so that one is due when the leader wakes.
	const pause = app.ProofTTL/3 + time.Second
	for i := 0; i < trials && err == nil; i++ {
		select {
		case <-time.After(time.Second + rand.N(time.Second)):
		case <-ctx.Done():
		}
		if err = c.Depose(ctx, pause); err == nil {
			err = c.Ready(ctx)
		}
		if i%10 == 9 {
			fmt.Println(i+1, "leaders deposed")
		}
	}
	if err == nil {
		err = c.Phase(ctx, app.Rest)
	}
	if err = errors.Join(err, c.Close()); err != nil {
		return nil, err
	}
	return history.Read(c.Histories)
}
