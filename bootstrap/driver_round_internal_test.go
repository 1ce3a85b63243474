package bootstrap

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// Machines that get a new address on every start leave many dead addresses behind. The join list must still be probed.
func TestManyDeadAddresses(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	at := func(a, b int) netip.AddrPort { return netip.MustParseAddrPort(fmt.Sprintf("9.0.%d.%d:4781", a, b)) }
	for i := range rules.MaxKnown {
		d.state.Peers = append(d.state.Peers, rules.KnownNode{ID: fmt.Sprintf("%016x", i), Gossip: at(1, i), RPC: at(1, i)})
	}
	for i := range maxNodes - 1 {
		d.OnProbe(rpc.Caller{ID: fmt.Sprintf("%016x", 1<<20+i), Boot: "b", RPC: at(2, i)})
	}
	if seed := netip.MustParseAddrPort("10.0.0.2:4781"); !slices.Contains(d.targets(), seed) {
		t.Error("the join list is not asked")
	}
}

// A caller's address that has become a black hole is forgotten, although each probe outlasts its round.
func TestBlackHoleAddressIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := bareDriver(t, func() (rules.PeerStatus, error) {
			time.Sleep(probeTimeout)
			return rules.PeerStatus{}, rpc.ErrUnreachable
		})
		gone := netip.MustParseAddrPort("10.0.0.9:4781")
		d.OnProbe(rpc.Caller{ID: "1111111111111111", Boot: "b", RPC: gone})
		for range 4 * maxHintFailures {
			d.probeAll()
			d.step()
			d.awaitRound()
		}
		if slices.Contains(d.targets(), gone) {
			t.Errorf("still asked after %d failures", d.addrs[gone].failures)
		}
		d.cancel()
		d.wg.Wait()
	})
}

// A proxy node asks only the leader, unless it must learn the fallback addresses of the other members.
func TestProxyThatFallsBackProbesAll(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	at := netip.MustParseAddrPort("10.0.0.3:4781")
	leader := &rules.PeerStatus{ID: "leader", Member: rules.Hash{1}, RunningID: 1, Leader: 1}
	d.state.TargetCluster, d.plan = leader.Member, rules.Plan{Kind: rules.Join, Waiting: []rules.Reason{{Code: "copy-taken"}}}
	d.nodes[leader.ID], d.addrs[at] = &nodeState{addr: at, status: leader}, &addrState{}
	for _, since := range []time.Time{{}, time.Now(), {}} {
		leader.FallbackSince = since
		if targets := d.targets(); slices.Equal(targets, []netip.AddrPort{at}) != since.IsZero() {
			t.Errorf("with a fallback since %v, it asks %v", since, targets)
		}
	}
}
