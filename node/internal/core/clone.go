package core

import (
	"context"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// originalTimeout is how long a node that starts at a new address waits for a response from its former one. It allows
// for one lost SYN or ARP request.
const originalTimeout = 1500 * time.Millisecond

// claimIdentity records own, the node's cluster RPC address, in n.state. It fails if the data directory is a clone
// whose original still runs at the former address.
//
// The caller has not yet raised the start counter, nor started gossip, the cluster RPC or raft. So for the other nodes
// a rejected clone is a machine that was never switched on. A node that starts without a network is checked again when
// it gets an address; it then looks like a machine that has crashed.
func (c *Core) claimIdentity(ctx context.Context, client *rpc.Client, own netip.AddrPort) error {
	former := address.Last(c.state)
	hasAddress := c.address.Problem() == nil // otherwise own is a placeholder
	isSelf := (hasAddress && former == own) || (former.Port() == own.Port() && address.IsLocal(former.Addr()))
	inCluster := c.state.Cluster() != (rules.Hash{})
	moved := former.IsValid() && !isSelf
	if inCluster && moved && !c.claimed {
		ctx, cancel := context.WithTimeout(ctx, originalTimeout)
		defer cancel()
		original, err := client.ProbeDirect(ctx, former, rpc.Caller{}) // anonymous, so that the original does not call back
		if err == nil && original.ID == c.state.ID {
			return problem.Refuse(datadir.ErrRefused, "disk-cloned", "this data directory is a clone of a node that still runs at "+former.String(),
				"a backup or a copied virtual machine was started beside its original, and two processes with one node ID could vote twice",
				"to test a backup, start it on a network that cannot reach the original cluster; "+
					"to add this machine as a new node, give it its own name, and run: "+env.ResetCommand(c.Dir))
		}
	}
	if hasAddress {
		c.claimed = true
		c.state.Advertised = own // the driver saves it
	}
	return nil
}
