// Package testdns gives a node inside the application the name server that peer run has.
package testdns

import (
	"net/netip"

	"github.com/quorate/quorate/cmd/peer/internal/nameserver"
	"github.com/quorate/quorate/node"
)

// Start answers queries at that address until stop is called.
func Start(n *node.Node, at netip.AddrPort) (stop func(), err error) {
	s, err := nameserver.Start(n, nameserver.Config{Addr: at})
	if err != nil {
		return nil, err
	}
	return s.Close, nil
}
