//go:build unix

package core

import (
	"net/netip"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/address"
)

// A sole voter that does not wait after a boot may accept writes although another machine has taken over.
func TestWaitsAfterBoot(t *testing.T) {
	beganAlone := rules.State{Member: true, Born: address.PeerURL(4782)}
	for _, tt := range []struct {
		name, addr          string
		restarts, ran, want bool
	}{
		{name: "an address", addr: "192.0.2.1", want: true},
		{name: "no address yet", want: true},
		{name: "the address arrives during the wait", addr: "192.0.2.1", restarts: true, want: true},
		{name: "a running member gets a new address", addr: "192.0.2.1", restarts: true, ran: true},
		{name: "a cluster on loopback", addr: address.Loopback},
	} {
		n := newUnstartedCore(t)
		n.address.Names, n.address.Log, n.address.File = &address.Names{}, n.Log, n.Dir.Address()
		addr, err := n.address.Choose(bootstrap.OwnAddr{Explicit: tt.addr}, beganAlone, false)
		if err != nil {
			t.Fatal(err)
		}
		n.raft.peerURL = address.RaftURL(netip.AddrPortFrom(addr, 4782))
		n.Runner.everStarted.Store(tt.ran)
		if tt.restarts {
			n.owner.MarkStarted()
			n.Runner.reset()
		}
		if got := n.Runner.waitsAfterBoot(); got != tt.want {
			t.Errorf("%s: waits is %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestUnknownUptimeCountsAsBoot(t *testing.T) {
	r := newUnstartedCore(t).Runner
	if !r.mayHaveJustBooted(time.Hour, false) || !r.mayHaveJustBooted(time.Minute, true) || r.mayHaveJustBooted(time.Hour, true) {
		t.Error("want a wait unless the uptime is known to be long")
	}
}
