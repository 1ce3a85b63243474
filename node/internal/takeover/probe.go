package takeover

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/address"
)

// A node that hangs, or whose certificate has expired, is unreachable by the cluster RPC but may still serve clients.
// Its kernel accepts connections, so a take-over probes the ports too.
const (
	probeDialTimeout = 300 * time.Millisecond
	probeReadTimeout = 500 * time.Millisecond // how long a connection must stay open to count as a sign of life
)

// lostPorts are the TCP ports of a member's node.
type lostPorts struct {
	node  rules.NodeRef
	addrs []netip.AddrPort
}

// unreachablePorts returns the ports of the members that were unreachable in the last round.
func unreachablePorts(d bootstrap.DriverStatus) (all []lostPorts) {
	for _, x := range d.Nodes {
		at := slices.IndexFunc(d.List, func(e rules.ListEntry) bool { return e.Node == x.ID })
		if at < 0 || x.Responds {
			continue
		}
		raft, _ := address.RaftAddr(d.List[at].URL)
		addrs := slices.DeleteFunc([]netip.AddrPort{x.Founder.RPC, x.Founder.Gossip, raft}, func(a netip.AddrPort) bool { return !a.IsValid() })
		all = append(all, lostPorts{rules.NodeRef{ID: x.ID, Name: x.Name}, addrs})
	}
	return all
}

// listeningNodes returns the IDs of the nodes that keep a connection to one of their ports open.
func listeningNodes(ctx context.Context, n node, nodes []lostPorts) (ids []string) {
	if n.Hook.Gate.IsShut() {
		return nil
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, x := range nodes {
		for _, addr := range x.addrs {
			wg.Go(func() {
				if isListening(ctx, addr) {
					mu.Lock()
					defer mu.Unlock()
					ids = append(ids, x.node.ID)
				}
			})
		}
	}
	wg.Wait()
	return ids
}

// isListening reports whether a connection to addr stays open. A forwarded port with nothing behind it
// also accepts a connection, but closes it at once.
func isListening(ctx context.Context, addr netip.AddrPort) bool {
	c, err := (&net.Dialer{Timeout: probeDialTimeout}).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return false
	}
	defer c.Close()
	c.SetReadDeadline(time.Now().Add(probeReadTimeout))
	_, err = c.Read(make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}
