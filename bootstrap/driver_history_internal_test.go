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

// shortVoter is one of three voters, with the highest ID. Its log has 9 entries.
type shortVoter struct{ *soleVoter }

func logOfVoter(id rules.RaftID, end uint64) *rules.History {
	return &rules.History{Cluster: 9, Member: id, End: end, Committed: end, Voters: []rules.RaftID{2, 3, 4}}
}

func (shortVoter) History([]uint64) *rules.History { return logOfVoter(4, 9) }

// The second voter answers at once, and has the same log. Only the third has later writes.
func TestVoterExchangesLogsBeforeStart(t *testing.T) {
	ids := []string{"aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb", "cccccccccccccccc"}
	second, third := netip.MustParseAddrPort("10.0.0.2:4781"), netip.MustParseAddrPort("10.0.0.3:4781")
	const never = time.Minute
	const unsure = "the third does not know that its writes are committed"
	const needed = "the second has a longer log, and needs this vote while the third stays off"
	for _, tt := range []struct {
		name             string
		booted           bool
		runs, leader     rules.RaftID // of the second
		thirdUp, started time.Duration
	}{
		{"all boot at once", true, 0, 0, 0, never},
		{"the third boots later", true, 0, 0, 1500 * time.Millisecond, never},
		{"the second has not waited", true, 2, 0, time.Second, never},
		{"the third stays off", true, 0, 0, never, logExchangeBootTimeout},
		{"two processes start", false, 0, 0, never, logExchangeTimeout},
		{"only this process starts", false, 2, 0, never, 0},
		{unsure, true, 0, 0, 0, logExchangeBootTimeout + headStart},
		{needed, true, 0, 0, never, logExchangeBootTimeout},
		{"there is a leader", true, 2, 2, never, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			list := []rules.ListEntry{{ID: 4, Node: ids[0]}, {ID: 2, Node: ids[1]}, {ID: 3, Node: ids[2]}}
			m := shortVoter{soleVoter: &soleVoter{booted: tt.booted, started: make(chan time.Time, 1), list: list}}
			s := rules.Grow(rules.State{ID: ids[0], Started: true, Member: true, Peers: []rules.KnownNode{{ID: ids[1], RPC: second}, {ID: ids[2], RPC: third}}})
			probe := func(_ context.Context, at netip.AddrPort, _ rpc.Caller) (rules.PeerStatus, error) {
				a := rules.PeerStatus{ID: ids[1], RunningID: tt.runs, Leader: tt.leader, History: logOfVoter(2, 9)}
				if at == third {
					if time.Since(began) < tt.thirdUp {
						return rules.PeerStatus{}, rpc.ErrUnreachable
					}
					a = rules.PeerStatus{ID: ids[2], History: logOfVoter(3, 20)}
				}
				if tt.name == unsure {
					a.History.Committed = 9
				}
				if tt.name == needed {
					a.History.End++
				}
				a.End = a.History.End
				a.Boot = "b"
				a.Cluster = "acme"
				a.Member = s.TargetCluster
				a.Advertise = rules.Founder{ID: a.ID, RPC: at}
				return a, nil
			}
			d, err := StartDriver(DriverConfig{State: s, Save: func(rules.State) error { return nil }, Member: m, Probe: probe,
				Own: rules.Own{Cluster: "acme", Voters: 3, Advertise: rules.Founder{ID: ids[0]}}})
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			select {
			case <-m.started:
			case <-time.After(never):
			}
			if took := time.Since(began); took != tt.started {
				t.Errorf("%s: it starts after %v, want %v", tt.name, took, tt.started)
			}
		})
	}
}

type unreadableVoter struct{ shortVoter }

func (unreadableVoter) Corruption() string { return "the database is cut short" }

// A node answers while it still asks whether its partner has taken over.
func TestFirstStatusNamesCorruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const self, partner = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb"
		list := []rules.ListEntry{{ID: 4, Node: self}, {ID: 2, Node: partner, Learner: true}}
		m := unreadableVoter{shortVoter{soleVoter: &soleVoter{booted: true, list: list}}}
		s := rules.Grow(rules.State{ID: self, Started: true, Member: true})
		silent := func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) {
			return rules.PeerStatus{}, rpc.ErrUnreachable
		}
		d, err := StartDriver(DriverConfig{State: s, Save: func(rules.State) error { return nil }, Member: m, Probe: silent,
			Own: rules.Own{Cluster: "acme", Voters: 1, Advertise: rules.Founder{ID: self}}})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		var a rules.PeerStatus
		d.reportData(&a)
		if a.Corruption != rules.CorruptionFiles {
			t.Errorf("it reports the damage %q", a.Corruption)
		}
	})
}
