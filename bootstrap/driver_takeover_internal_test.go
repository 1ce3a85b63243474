package bootstrap

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// soleVoter is the only voting member. It records its start time.
type soleVoter struct {
	StubMember
	list    []rules.ListEntry
	booted  bool
	started chan time.Time
}

func (m *soleVoter) Inspect() (MemberData, error) {
	return MemberData{Data: rules.DataPresent, End: rules.Position{Index: 9, Term: 2}, List: m.list}, nil
}
func (m *soleVoter) Start(context.Context, *rules.Roster, bool) error {
	m.started <- time.Now()
	return nil
}
func (m *soleVoter) Ready() <-chan struct{}        { return nil }
func (m *soleVoter) IDs() (cluster, member uint64) { return 0, 0 }
func (m *soleVoter) JustBooted() bool              { return m.booted }

func TestProbesBeforeStart(t *testing.T) {
	const self, other = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb"
	const never = time.Hour
	for _, tt := range []struct {
		name             string
		booted, votes    bool
		otherUp, started time.Duration
	}{
		{"the copy answers", true, false, 0, 0},
		{"it is off", false, false, never, preStartTimeout},
		{"it is off after a boot", true, false, never, preStartBootTimeout},
		{"it boots too", true, false, 12 * time.Second, 12 * time.Second},
		{"it votes too", true, true, never, logExchangeBootTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, at := time.Now(), netip.MustParseAddrPort("10.0.0.2:4781")
			m := &soleVoter{
				booted:  tt.booted,
				started: make(chan time.Time, 1),
				list:    []rules.ListEntry{{ID: 1, Node: self}, {ID: 2, Node: other, Learner: !tt.votes}},
			}
			s := rules.Grow(rules.State{ID: self, Started: true, Member: true, Peers: []rules.KnownNode{{ID: other, RPC: at}}})
			d, err := StartDriver(DriverConfig{
				State: s, Save: func(rules.State) error { return nil }, Member: m, Own: rules.Own{Cluster: "acme", Voters: 1, Advertise: rules.Founder{ID: self}},
				Probe: func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) {
					if time.Since(began) < tt.otherUp {
						return rules.PeerStatus{}, rpc.ErrUnreachable
					}
					return rules.PeerStatus{ID: other, Boot: "b", Cluster: "acme", Member: s.TargetCluster, Advertise: rules.Founder{ID: other, RPC: at}}, nil
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			if took := (<-m.started).Sub(began); took < tt.started || took > tt.started+fastInterval {
				t.Errorf("%s: the member started after %v, want %v", tt.name, took, tt.started)
			}
		})
	}
}
