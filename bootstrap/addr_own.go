package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/problem"
)

// An OwnAddr says how a node finds the address at which other nodes reach it.
type OwnAddr struct {
	Explicit string           // an IP address; used if it is not empty
	Listen   netip.Addr       // the listen address; used unless it is 0.0.0.0 or ::
	Seeds    []netip.AddrPort // from [ParseJoin]
	Port     int              // this node's gossip port, used to find this node among the seeds

	// Unlisted says that the join list has host names or "dns:" entries, or that Discover is set. Near
	// then holds the addresses of other known machines: see [OwnAddr.Locate].
	Unlisted bool
	Near     []netip.AddrPort

	host hostNet // this machine's network; tests replace it
}

// hostNet is what a machine knows of its network.
type hostNet struct {
	addrs func() ([]netip.Addr, error)                // of its interfaces, without virtual IPs
	route func(to netip.AddrPort) (netip.Addr, error) // the source address of packets to that destination
}

// Find returns the address to advertise, and the seed that is this node itself, if any. It tries, in order:
//
//  1. The explicit address, then the listen address.
//  2. A seed that is an address of this machine, because a seed counts only if its node advertises it.
//  3. The source address of the route to the first seed. No packet is sent.
//  4. With Unlisted: that of the route to Near, that of the default route, and the machine's only address.
//
// Errors wrap [ErrAdvertise] and say what to set. The network may not be up yet, so the caller may retry, unless the
// error also wraps [ErrJoin].
func (o OwnAddr) Find() (own netip.Addr, self netip.AddrPort, err error) {
	if o.host.addrs == nil {
		o.host = hostNet{hostaddr.Own, hostaddr.Source}
	}
	mine, err := o.localSeeds()
	if err != nil {
		return netip.Addr{}, netip.AddrPort{}, err
	}
	own, err = o.choose(mine)
	if err == nil {
		err = o.checkLoopback(own)
	}
	if err != nil {
		return netip.Addr{}, netip.AddrPort{}, err
	}
	if me := netip.AddrPortFrom(own, uint16(o.Port)); slices.Contains(o.Seeds, me) {
		self = me
	}
	return own, self, nil
}

// Check returns an error if other nodes cannot reach the configured address. Find would return that
// error on every machine.
func (o OwnAddr) Check() error {
	own, err := o.configuredAddr()
	if err != nil || !own.IsValid() {
		return err
	}
	return o.checkLoopback(own)
}

// checkLoopback refuses a loopback address if the join list has other machines.
func (o OwnAddr) checkLoopback(own netip.Addr) error {
	for _, s := range o.Seeds {
		if own.IsLoopback() && !s.Addr().IsLoopback() {
			return advertiseError(fmt.Sprintf("the advertise address %s cannot be used", own),
				fmt.Sprintf("the join list has %s, and another machine cannot reach this one's loopback address", s),
				`set "advertise" to the address at which the other machines reach this one (ip -brief address)`)
		}
	}
	return nil
}

// localSeeds returns the seeds that have an address of this machine and this node's port. Two such seeds are an error:
// one node cannot be two voters, so the cluster would wait forever.
func (o OwnAddr) localSeeds() ([]netip.AddrPort, error) {
	addrs, err := o.host.addrs()
	if err != nil {
		do := "see that this works for the node's user, and start the node again: ip -brief address"
		if errors.Is(err, hostaddr.ErrForbidden) {
			do = "allow AF_NETLINK: add it to RestrictAddressFamilies= of the unit, or to the seccomp, SELinux or AppArmor profile"
		}
		return nil, advertiseError("the addresses of this machine cannot be read", err.Error(), do)
	}
	var mine []netip.AddrPort
	for _, s := range o.Seeds {
		if int(s.Port()) == o.Port && slices.Contains(addrs, s.Addr()) {
			mine = append(mine, s)
		}
	}
	if len(mine) > 1 {
		twice := problem.Problem{
			Code: "advertise",
			What: fmt.Sprintf("the join addresses %s and %s are both this machine", mine[0], mine[1]),
			Why:  "each entry must be a different machine",
			Do:   "remove one of the two on all machines",
		}
		return nil, &problem.Error{Problem: twice, Err: errors.Join(ErrAdvertise, ErrJoin)} // trying again does not help
	}
	return mine, nil
}

// configuredAddr returns the configured address, or the zero Addr if no address is configured.
func (o OwnAddr) configuredAddr() (netip.Addr, error) {
	if o.Explicit != "" {
		a, port, err := splitAddr(o.Explicit)
		if err == nil && port >= 0 {
			err = fmt.Errorf(`it has a port, but "base_port" and "ports" set the port numbers`)
		}
		if err != nil {
			return netip.Addr{}, advertiseError(fmt.Sprintf("the advertise address %q cannot be used", o.Explicit), err.Error(),
				`set "advertise" to an IP address of this machine, an interface name or a CIDR subnet (ip -brief address)`)
		}
		if why, do := rules.Unusable(a); why != "" {
			return netip.Addr{}, advertiseError(fmt.Sprintf("the advertise address %q cannot be used", o.Explicit), why, do)
		}
		return a, nil
	}
	if o.Listen.IsValid() && !o.Listen.IsUnspecified() {
		a := o.Listen.Unmap()
		if why, do := rules.Unusable(a); why != "" {
			return netip.Addr{}, advertiseError(fmt.Sprintf("the listen address %s cannot be advertised to other nodes", a), why, do)
		}
		return a, nil
	}
	return netip.Addr{}, nil
}

func (o OwnAddr) choose(mine []netip.AddrPort) (netip.Addr, error) {
	if a, err := o.configuredAddr(); err != nil || a.IsValid() {
		return a, err
	}
	if len(mine) == 1 {
		return mine[0].Addr(), nil
	}
	why := "the join list has no address from which to derive it"
	to := o.Seeds
	if o.Unlisted {
		why = "there is no default route, and no name of the join list has an address"
		to = slices.Concat(o.Seeds, o.Near)
	}
	for _, s := range to {
		a, err := o.host.route(s)
		if err != nil {
			why = fmt.Sprintf("no route to %s: %v", s, err)
			continue
		}
		if bad, _ := rules.Unusable(a); bad != "" {
			why = fmt.Sprintf("packets to %s would leave from %s, but %s", s, a, bad)
			continue
		}
		return a, nil
	}
	if o.Unlisted {
		if a := o.defaultAddr(); a.IsValid() {
			return a, nil
		}
	}
	return netip.Addr{}, advertiseError("this machine's own address cannot be found", why,
		`check that the network is up (ip -brief address), or set "advertise" to the address at which the other machines reach this one`)
}

// defaultAddr returns the source address of the default route. Without such a route it returns the machine's
// only address, or else the zero Addr.
func (o OwnAddr) defaultAddr() netip.Addr {
	for _, to := range hostaddr.DefaultRouteProbes() {
		if a, err := o.host.route(to); err == nil && a.IsGlobalUnicast() {
			return a
		}
	}
	return o.soleAddr()
}

// soleAddr returns the machine's global unicast address if it has exactly one, or else the zero Addr.
func (o OwnAddr) soleAddr() netip.Addr {
	addrs, _ := o.host.addrs() // after an error the list is empty
	addrs = slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
	if len(addrs) != 1 {
		return netip.Addr{}
	}
	return addrs[0]
}

// Locate returns o with other machines in Near, so that [OwnAddr.Find] chooses the network that leads to them. If the
// node already knows other machines, Locate uses them and does not wait. Otherwise it waits up to two seconds for DNS,
// unless this node's address is already clear without DNS. "is" holds this node's host name on the join list.
func (o OwnAddr) Locate(ctx context.Context, s Search, is string, known []rules.KnownNode) OwnAddr {
	if o.host.addrs == nil {
		o.host = hostNet{hostaddr.Own, hostaddr.Source}
	}
	o.Unlisted = len(s.Names)+len(s.Pools) > 0 || s.Discover != nil
	configured, err := o.configuredAddr()
	if !o.Unlisted || err != nil || configured.IsValid() {
		return o
	}
	if len(o.Seeds) > 0 || o.soleAddr().IsValid() {
		return o
	}
	for _, k := range known {
		if !k.RPC.Addr().IsLoopback() {
			o.Near = append(o.Near, k.RPC)
		}
	}
	if len(o.Near) > 0 {
		if _, err := o.choose(nil); err == nil {
			return o
		}
	}
	o.Near = s.firstFound(ctx, is, o.Port)
	return o
}

func advertiseError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "advertise", What: what, Why: why, Do: do}, Err: ErrAdvertise}
}
