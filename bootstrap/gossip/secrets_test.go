package gossip_test

import (
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap/gossip"
)

// In round 2 of a secret rotation, two nodes encrypt with different keys. They still communicate and see each other's
// progress.
func TestGossipTwoKeys(t *testing.T) {
	t.Parallel()
	old, fresh := gossipKey(), gossipKey()
	a := startGossip(t, gossipOptions{key: old, secrets: gossip.Secrets{Primary: "0000000a", Secondary: "0000000b", SecondaryKey: fresh}})
	b := startGossip(t,
		gossipOptions{key: fresh, secrets: gossip.Secrets{Primary: "0000000b", Secondary: "0000000a", SecondaryKey: old}, seeds: []netip.AddrPort{a.addr}})
	if try := b.untilTried(t, a.addr); try.Err != nil {
		t.Fatalf("the nodes do not understand each other: %v", try.Err)
	}
	if p := a.until(t, "a sees b", alive(1))[0]; p.Primary != "0000000b" || p.Secondary != "0000000a" {
		t.Errorf("b is shown as %+v", p)
	}
	b.until(t, "b sees a", alive(1))
}
