package bootstrap_test

import (
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

func addr(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }

func founder(id, host string) rules.Founder {
	return rules.Founder{ID: id, Gossip: addr(host + ":4780"), RPC: addr(host + ":4781"), PeerURL: "https://" + host + ":4782"}
}

const testTimeout = 2 * time.Minute
