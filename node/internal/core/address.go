package core

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/address"
)

// chooseAddress returns the address to advertise. is holds the node's host name on the join list. If advertise names
// an interface or a subnet without an address, a node that has no former address waits here.
func (n *Core) chooseAddress(ctx context.Context, find bootstrap.OwnAddr, search bootstrap.Search, is string) (netip.Addr, error) {
	if n.Starting() {
		n.address.Names = address.NewNames(find, search, is)
		// A machine that has lost its former address may be a new pod, whose name must not be looked up yet.
		if address.IsLocal(address.Last(n.state).Addr()) {
			n.address.Names.Prefetch(ctx)
		}
	}
	find = find.Locate(ctx, search, is, n.state.Peers)
	addr, err := n.address.Choose(find, n.state, n.Setup().Paired)
	if err != nil && n.address.Names != nil { // only the node's own entry is left to try
		n.address.Names.Prefetch(ctx)
		return n.address.Choose(find, n.state, n.Setup().Paired)
	}
	if errors.Is(err, address.ErrPending) {
		p := n.address.Problem()
		n.Log.Warn(p.What, "why", p.Why, "do", p.Do)
	}
	for errors.Is(err, address.ErrPending) {
		if !wait.Sleep(ctx, loopPeriod) {
			return netip.Addr{}, fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
		addr, err = n.address.Choose(find, n.state, n.Setup().Paired)
	}
	return addr, err
}
