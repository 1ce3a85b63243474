package pairer

import (
	"cmp"
	"context"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// Unpair makes a paired node a single node again.
func (pr *Pairer) Unpair(ctx context.Context) error {
	if pr.Temporary && !pr.hasStaticCluster() {
		return nil // this single node cannot be paired, so there is nothing to undo
	}
	unlock, err := pr.beginPairing(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if !pr.Setup().Paired {
		return nil
	}
	standalone, step := pr.membership().standalone, datadir.UnpairRetain
	if standalone {
		step = datadir.UnpairRestore
	}
	return pr.Change(ctx, env.Change{Why: "it is unpaired", EndHolds: !standalone,
		Check: func() error {
			if err := pr.checkCanUnpair(standalone); err != nil {
				return err
			}
			pr.invitation.Load().Withdraw()
			return nil
		},
		Apply: func(context.Context) error { return pr.scheduleUnpair(step) },
	})
}

// checkCanUnpair returns why this node must stay paired. wasStandalone is the value that the caller's plan is based on.
func (pr *Pairer) checkCanUnpair(wasStandalone bool) error {
	switch s := pr.membership(); {
	case len(s.others) > 0 && (s.voter || pr.Status().Quorum):
		return errHasOtherMembers(s.others)
	case s.standalone != wasStandalone:
		return problem.Refuse(ErrPairing, "pair-changing", "this machine stays paired", "its cluster has just changed", "try again")
	case s.member && s.voter && !s.standalone:
		return problem.Refuse(ErrPairing, "pair-last", "this machine has the only copy of its cluster's data", "unpairing would move that data aside",
			"leave it paired: it runs standalone as it is, and can invite others")
	case !s.standalone:
		return cmp.Or(pr.checkVolumes(), pr.checkSpace())
	}
	return pr.checkVolumes()
}

// scheduleUnpair records in paired.json that the next start or restart must unpair the node, beginning
// with that step.
func (pr *Pairer) scheduleUnpair(step string) error {
	p, err := pr.Dir.ReadPaired()
	if p == nil {
		return err
	}
	p.Unpair = step
	if step == datadir.UnpairRestore { // the node keeps the data that it has
		p.RestoreFrom = ""
	}
	return p.Write(pr.Dir)
}
