package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// The steps of Unpair, in paired.json. Each may be repeated after a crash.
const (
	unpairAside = "aside" // next: move the cluster's data aside
	unpairBack  = "back"  // next: bring back the data from before the pairing, and remove paired.json
)

// Unpair makes a paired node a single node again, and closes its ports. A node that has accepted a
// code gets back the data that it had before; its copy of the cluster's data is kept in DataDir, and
// the program loses what it holds. A node that made the invitation, and is now the only member,
// keeps its data and locks. Unpair does nothing for a single node.
//
// The error wraps [ErrPairing] if other members depend on this node: call [Node.Leave] first. A
// node without a vote may unpair while it knows no leader, for example when the inviter has died.
// Unpair is also refused if this node has the only copy of data that it got from others.
//
// The cluster's secret stays as it is. Change it if this machine is no longer trusted.
func (n *Node) Unpair(ctx context.Context) error {
	if n.temporary && len(n.cfg.Join) == 0 {
		return nil // this single node cannot be paired, so there is nothing to undo
	}
	end, err := n.beginPairing(ctx)
	if err != nil {
		return err
	}
	defer end()
	if !n.setup().paired {
		return nil
	}
	own, step := n.standing().own, unpairAside
	if own {
		step = unpairBack
	}
	return n.renew(ctx, renewal{why: "it is unpaired", endHeld: !own,
		check: func() error {
			if err := n.mayUnpair(own); err != nil {
				return err
			}
			n.pairer.invitation.Load().Withdraw()
			return nil
		},
		change: func(context.Context) error { return n.orderUnpair(step) },
	})
}

// mayUnpair returns why this node must stay paired. wasOwn is the value of standing.own on which the
// caller has based its plan.
func (n *Node) mayUnpair(wasOwn bool) error {
	switch s := n.standing(); {
	case len(s.others) > 0 && (s.votes || n.Status().Quorum):
		return errBeside(s.others)
	case s.own != wasOwn:
		return problem.Refuse(ErrPairing, "pair-changing", "this machine stays paired", "its cluster has just changed", "try again")
	case s.member && s.votes && !s.own:
		return problem.Refuse(ErrPairing, "pair-last", "this machine has the only copy of its cluster's data", "unpairing would move that data aside",
			"leave it paired: it works alone as it is, and can invite others")
	}
	return nil
}

// orderUnpair records in paired.json that the next start or renewal must unpair the node, beginning
// with that step.
func (n *Node) orderUnpair(step string) error {
	p, err := readPaired(n.dir)
	if p == nil {
		return err
	}
	if p.Unpair = step; step == unpairBack { // the node keeps the data that it has
		p.Back = ""
	}
	return p.write(n.dir)
}

// finishUnpair carries out the pending steps of p.Unpair. It removes paired.json last.
func (p *paired) finishUnpair(dir datadir.Dir) error {
	if p.Unpair == unpairAside {
		if _, err := dir.Reset(time.Now()); err != nil {
			return err
		}
		p.Unpair = unpairBack
		if err := p.write(dir); err != nil {
			return err
		}
	}
	if err := dir.BringBack(p.Back); err != nil {
		return datadir.Refuse("the data in "+p.Back+" cannot be brought back", err.Error(), dir.Advice(err), err)
	}
	s, err := dir.LoadState()
	if err == nil { // the first invitation set Home, which a single node must not have
		s.Home, s.Peers = bootstrap.Hash{}, nil
		err = dir.SaveState(s)
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(os.Remove(dir.Paired()), durable.SyncDir(dir.Path))
	}
	if err != nil {
		return datadir.Refuse("the node in "+dir.Path+" cannot be unpaired", err.Error(), dir.Advice(err), err)
	}
	return nil
}
