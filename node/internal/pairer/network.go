package pairer

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/hostaddr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/pairing"
)

const inviterDialTimeout = 3 * time.Second

// checkAddress fails if this machine has no address to advertise. It runs before the code is used up.
func (pr *Pairer) checkAddress() error {
	if pr.Hook.PairedListen != "" || len(hostaddr.Global()) > 0 {
		return nil
	}
	return problem.Refuse(ErrPairing, "pair-address", "this machine has no network address that a cluster can use",
		"it has only loopback or link-local addresses (169.254.0.0/16, fe80::/10), as on a network without DHCP",
		"give both machines a static or DHCP address, and enter the code again")
}

// checkRoute fails if the inviter, which has responded at the RPC address at, is reachable only over link-local
// addresses. Those are enough for pairing, but not for a cluster.
func checkRoute(ctx context.Context, g pairing.Grant, at netip.AddrPort) error {
	if hasUsableRoute(at) {
		return nil
	}
	dialer := net.Dialer{Timeout: inviterDialTimeout}
	for _, text := range g.Join[:min(len(g.Join), maxJoinAddrs)] {
		gossip, err := netip.ParseAddrPort(text)
		rpc := netip.AddrPortFrom(gossip.Addr(), at.Port())
		// Both machines may have the same address on a container bridge.
		if err != nil || hostaddr.IsOwn(rpc.Addr()) || !hasUsableRoute(rpc) {
			continue
		}
		conn, err := dialer.DialContext(ctx, "tcp", rpc.String())
		if err == nil {
			conn.Close()
			return nil
		}
	}
	return problem.Refuse(ErrPairing, "pair-address", "this machine and "+g.Name+" share no network that a cluster can use",
		"they reach each other only over link-local addresses, as on a network without DHCP; this machine's data is unchanged",
		"give both machines a static or DHCP address on that network, then make a new code on the other machine: peer invite")
}

// hasUsableRoute reports whether nodes may advertise both ends of a connection to the destination.
func hasUsableRoute(to netip.AddrPort) bool {
	source, err := hostaddr.Source(to)
	return err == nil && rules.Reachable(to) && rules.Reachable(netip.AddrPortFrom(source, to.Port()))
}
