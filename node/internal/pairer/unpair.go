package pairer

import (
	"context"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// Unpair makes a paired node a single node again.
func (n *Pairer) Unpair(ctx context.Context) error {
	if n.Temporary && !n.configured() {
		return nil // this single node cannot be paired, so there is nothing to undo
	}
	end, err := n.beginPairing(ctx)
	if err != nil {
		return err
	}
	defer end()
	if !n.Setup().Paired {
		return nil
	}
	own, step := n.standing().own, datadir.UnpairAside
	if own {
		step = datadir.UnpairBack
	}
	return n.Change(ctx, env.Change{Why: "it is unpaired", EndHolds: !own,
		Check: func() error {
			if err := n.mayUnpair(own); err != nil {
				return err
			}
			n.invitation.Load().Withdraw()
			return nil
		},
		Apply: func(context.Context) error { return n.orderUnpair(step) },
	})
}

// mayUnpair returns why this node must stay paired. wasOwn is the value of standing.own on which the
// caller has based its plan.
func (n *Pairer) mayUnpair(wasOwn bool) error {
	switch s := n.standing(); {
	case len(s.others) > 0 && (s.votes || n.Status().Quorum):
		return errBeside(s.others)
	case s.own != wasOwn:
		return problem.Refuse(ErrPairing, "pair-changing", "this machine stays paired", "its cluster has just changed", "try again")
	case s.member && s.votes && !s.own:
		return problem.Refuse(ErrPairing, "pair-last", "this machine has the only copy of its cluster's data", "unpairing would move that data aside",
			"leave it paired: it runs standalone as it is, and can invite others")
	case !s.own:
		return n.checkRoom()
	}
	return nil
}

// orderUnpair records in paired.json that the next start or restart must unpair the node, beginning
// with that step.
func (n *Pairer) orderUnpair(step string) error {
	p, err := n.Dir.ReadPaired()
	if p == nil {
		return err
	}
	if p.Unpair = step; step == datadir.UnpairBack { // the node keeps the data that it has
		p.Back = ""
	}
	return p.Write(n.Dir)
}
