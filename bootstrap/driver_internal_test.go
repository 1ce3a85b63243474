package bootstrap

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// StubMember has no raft state, no log and no faults. Fakes embed it, and add the methods that their tests reach. It is
// exported for the tests in package bootstrap_test.
type StubMember struct{ Member }

func (StubMember) Inspect() (MemberData, error)        { return MemberData{}, nil }
func (StubMember) Raft() rules.Raft                    { return rules.Raft{} }
func (StubMember) JustBooted() bool                    { return false }
func (StubMember) EndHolds(bool)                       {}
func (StubMember) Unshared(uint64)                     {}
func (StubMember) History([]uint64) *rules.History     { return nil }
func (StubMember) Find([]uint64) ([]rules.Mark, error) { return nil, nil }
func (StubMember) Corruption() string                  { return "" }
func (StubMember) RecordCorruption(string, bool)       {}
func (StubMember) Revision() int64                     { return 1 }
func (StubMember) Agreed()                             {}
func (StubMember) Alarmed() bool                       { return false }
func (StubMember) Size() int64                         { return 0 }
func (StubMember) CheckSpace(int64) (why, do string)   { return "", "" }
func (StubMember) SetRetention(rules.Retention)        {}
func (StubMember) Disputed(bool)                       {}

func (StubMember) Check(_ context.Context, c rules.Check) (rules.Check, error) {
	c.Sum = 7
	return c, nil
}

// bareDriver is a Driver whose goroutine does not run.
func bareDriver(t *testing.T, ask func() (rules.PeerStatus, error)) *Driver {
	t.Helper()
	s := rules.NewState()
	at := netip.MustParseAddrPort("10.0.0.1:4780")
	seed := netip.MustParseAddrPort("10.0.0.2:4780")
	d, err := StartDriver(DriverConfig{State: s, Save: func(rules.State) error { return nil }, Member: StubMember{}, Seeds: []netip.AddrPort{seed},
		Own: rules.Own{
			Cluster:   "acme",
			Voters:    2,
			Join:      []string{"10.0.0.1:4780", "10.0.0.2:4780"},
			Advertise: rules.Founder{ID: s.ID, Gossip: at, RPC: at, PeerURL: "https://10.0.0.1:4782"},
		},
		Probe: func(ctx context.Context, addr netip.AddrPort, from rpc.Caller) (rules.PeerStatus, error) {
			return ask()
		}})
	if err != nil {
		t.Fatal(err)
	}
	d.Close()
	d.ctx, d.cancel = context.WithCancel(context.Background())
	t.Cleanup(d.Close)
	return d
}

// TestStatusServesOneDecision checks that a response is fresh for one step only, and that a late one is never fresh.
func TestStatusServesOneDecision(t *testing.T) {
	other := rules.Begin(rules.NewState(), rules.NewBoot(), rules.DataNone)
	at := netip.MustParseAddrPort("10.0.0.2:4780")
	a := rules.NewPeerStatus(other, rules.Own{
		Cluster:   "acme",
		Voters:    2,
		Join:      []string{"10.0.0.1:4780", "10.0.0.2:4780"},
		Advertise: rules.Founder{ID: other.ID, Gossip: at, RPC: netip.MustParseAddrPort("10.0.0.2:4781"), PeerURL: "https://10.0.0.2:4782"},
	})
	d := bareDriver(t, func() (rules.PeerStatus, error) { return a, nil })
	for end := time.Now().Add(time.Minute); (len(d.view.Nodes) == 0 || !d.view.Nodes[0].Fresh) && time.Now().Before(end); {
		d.probeAll() // waits only briefly for unknown nodes, which may not suffice under load
	}
	if len(d.view.Nodes) != 1 || !d.view.Nodes[0].Fresh {
		t.Fatalf("nodes = %+v", d.view.Nodes)
	}
	d.step()
	if d.view.Nodes[0].Fresh {
		t.Error("an answer is fresh for a second decision")
	}

	addr := netip.MustParseAddrPort("10.0.0.2:4781")
	d.addrs[addr].inFlight, d.addrs[addr].result = true, nil // a probe from an earlier round is in flight
	if !d.recordLateResult(probeResult{round: d.round, addr: addr, status: &a}) {
		t.Error("a late answer is no reason for another round")
	}
	d.updateView(d.targets())
	if n := d.view.Nodes[0]; n.Fresh || n.Status == nil {
		t.Errorf("a late answer makes %+v", n)
	}
}

func TestStableNeedsTwoProbes(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	other := rules.PeerStatus{ID: "1111111111111111", Boot: "b"}
	now := time.Now()
	for _, tt := range []struct {
		after  time.Duration
		boot   string
		stable bool
	}{{0, "b", false}, {499 * time.Millisecond, "b", false}, {500 * time.Millisecond, "b", true}, {time.Second, "c", false},
		{1500 * time.Millisecond, "c", true}} {
		d.addKnownNodes(now)
		a := other
		a.Boot = tt.boot
		d.storeStatus(&probeResult{addr: netip.MustParseAddrPort("10.0.0.2:4781"), status: &a}, now.Add(tt.after))
		if got := d.nodes[other.ID].stable; got != tt.stable {
			t.Errorf("after %v with boot %s: stable = %v", tt.after, tt.boot, got)
		}
	}
}

// TestDuplicateNodeIDs has two processes with one ID, and one with ours: none is lost.
func TestDuplicateNodeIDs(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	at := netip.MustParseAddrPort("10.0.0.2:4781")
	hear := func(id, boot string) []rules.Observation {
		return d.storeStatus(&probeResult{addr: at, status: &rules.PeerStatus{ID: id, Boot: boot, Advertise: rules.Founder{ID: id, RPC: at}}}, time.Now())
	}
	if s := hear("1111111111111111", "a"); s != nil {
		t.Errorf("the first: %+v", s)
	}
	if s := hear("1111111111111111", "b"); len(s) != 1 || !s[0].Fresh {
		t.Errorf("the second: %+v", s)
	}
	if s := hear(d.state.ID, d.state.Boot); s != nil {
		t.Errorf("ourselves: %+v", s)
	}
	if s := hear(d.state.ID, "other"); len(s) != 1 || !s[0].Fresh {
		t.Errorf("our twin: %+v", s)
	}
}

// TestNodesAreBounded records more nodes than the driver tracks.
func TestNodesAreBounded(t *testing.T) {
	d := bareDriver(t, func() (rules.PeerStatus, error) { return rules.PeerStatus{}, rpc.ErrUnreachable })
	for range 3 * maxNodes {
		d.addKnownNodes(time.Now())
		id := rules.NewState().ID
		d.storeStatus(&probeResult{status: &rules.PeerStatus{ID: id, Boot: "b"}}, time.Now())
		d.hints.add(rpc.Caller{ID: id, RPC: netip.MustParseAddrPort("10.0.0.2:4781")})
	}
	if len(d.nodes) > maxNodes || len(d.hints.addrs(nil)) > maxNodes || len(d.targets()) > maxNodes {
		t.Errorf("%d nodes, %d hints, %d targets", len(d.nodes), len(d.hints.addrs(nil)), len(d.targets()))
	}
}
