package bootstrap

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

// soleVoter is the only voting member. It records its start time.
type soleVoter struct {
	StubMember
	list    []rules.ListEntry
	end     uint64
	booted  bool
	started chan time.Time
}

func (m *soleVoter) Inspect() (MemberData, error) {
	return MemberData{Data: rules.DataPresent, End: rules.Position{Index: m.end, Term: 2}, List: m.list}, nil
}
func (m *soleVoter) Start(context.Context, *rules.Roster, bool) error {
	m.started <- time.Now()
	return nil
}
func (m *soleVoter) Expel(context.Context) error   { return nil }
func (m *soleVoter) Ready() <-chan struct{}        { return nil }
func (m *soleVoter) IDs() (cluster, member uint64) { return 0, 0 }
func (m *soleVoter) JustBooted() bool              { return m.booted }

func TestProbesBeforeStart(t *testing.T) {
	const self, other = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb"
	const never = time.Hour
	for _, tt := range []struct {
		name                   string
		booted, votes          bool
		down, otherUp, started time.Duration
	}{
		{"the copy answers", true, false, 0, 0, 0},
		{"it is off", false, false, 0, never, preStartTimeout},
		{"it is off after a boot", true, false, 0, never, preStartBootTimeout},
		{"it boots too", true, false, 0, 12 * time.Second, 12 * time.Second},
		{"it votes too", true, true, 0, never, logExchangeBootTimeout},
		{"it is off after a quick restart", false, false, 15 * time.Minute, never, preStartTimeout},
		{"it is off after a long downtime", false, false, 16 * time.Minute, never, preStartBootTimeout},
		{"it is busy after a long downtime", false, false, 24 * time.Hour, 4 * time.Second, 4 * time.Second},
		{"it is busy, and the clock went back", false, false, -time.Minute, 4 * time.Second, 4 * time.Second},
		{"it votes too, after a long downtime", false, true, 24 * time.Hour, never, logExchangeTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, at := time.Now(), netip.MustParseAddrPort("10.0.0.2:4781")
			m := &soleVoter{
				booted:  tt.booted,
				end:     9,
				started: make(chan time.Time, 1),
				list:    []rules.ListEntry{{ID: 1, Node: self}, {ID: 2, Node: other, Learner: !tt.votes}},
			}
			s := rules.Grow(rules.State{ID: self, Started: true, Member: true, Peers: []rules.KnownNode{{ID: other, RPC: at}}})
			d, err := StartDriver(DriverConfig{
				State: s, Save: func(rules.State) error { return nil }, Member: m, Own: rules.Own{Cluster: "acme", Voters: 1, Advertise: rules.Founder{ID: self}},
				LastRun: began.Add(-tt.down),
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

func TestSingleNodeStartsAtOnceAfterLongDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const self = "aaaaaaaaaaaaaaaa"
		began := time.Now()
		m := &soleVoter{end: 9, started: make(chan time.Time, 1), list: []rules.ListEntry{{ID: 1, Node: self}}}
		former := []rules.KnownNode{{ID: "bbbbbbbbbbbbbbbb", RPC: netip.MustParseAddrPort("10.0.0.2:4781")}}
		d, err := StartDriver(DriverConfig{
			State: rules.Grow(rules.State{ID: self, Started: true, Member: true, Peers: former}), Save: func(rules.State) error { return nil },
			Member: m, Own: rules.Own{Cluster: "acme", Voters: 1, Advertise: rules.Founder{ID: self}}, LastRun: began.Add(-24 * time.Hour),
			Probe: func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) {
				return rules.PeerStatus{}, rpc.ErrUnreachable
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		if took := (<-m.started).Sub(began); took > 0 {
			t.Errorf("the member started after %v", took)
		}
	})
}

// An overruling is the driver of a node that has just overruled another cluster.
type overruling struct {
	*Driver
	member     *soleVoter
	overruled  rules.Hash
	saveFails  atomic.Bool
	otherState atomic.Pointer[rules.State] // it runs its member unless it has yielded
}

func startOverruling(t *testing.T) *overruling {
	const before, self, other = "aaaaaaaaaaaaaaaa", "cccccccccccccccc", "bbbbbbbbbbbbbbbb"
	at := netip.MustParseAddrPort("10.0.0.2:4781")
	lost := rules.Grow(rules.State{ID: before, Started: true, Member: true, Peers: []rules.KnownNode{{ID: other, RPC: at}}})
	rival := rules.TakenOver(lost, other, rules.Position{Index: 9, Term: 2}, nil, 0)
	o := &overruling{
		member:    &soleVoter{end: 1, started: make(chan time.Time, 1), list: []rules.ListEntry{{ID: 1, Node: self}}},
		overruled: rival.Cluster(),
	}
	o.otherState.Store(&rival)
	var err error
	o.Driver, err = StartDriver(DriverConfig{
		State:  rules.TakenOver(lost, self, rules.Position{Index: 9, Term: 2}, []rules.Hash{o.overruled}, 0),
		Member: o.member, Own: rules.Own{Cluster: "acme", Voters: 1, Advertise: rules.Founder{ID: self}},
		Save: func(rules.State) error {
			if o.saveFails.Load() {
				return errors.New("the disk fails")
			}
			return nil
		},
		Probe: func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) {
			s := *o.otherState.Load()
			s.Boot = "b"
			st := rules.NewPeerStatus(s, rules.Own{Cluster: "acme", Name: "rival", Voters: 1, Advertise: rules.Founder{ID: other, RPC: at}})
			if s.Superseded == nil {
				st.RunningID = 2
			}
			return st, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.Close)
	return o
}

// checkStartsAfterOtherStops lets the other side yield, and requires that the member starts a minute later.
func (o *overruling) checkStartsAfterOtherStops(t *testing.T) {
	t.Helper()
	time.Sleep(3 * overruledLockWait)
	s := o.Status()
	if !s.State.Member || !slices.ContainsFunc(s.Problems, func(p problem.Problem) bool { return p.Code == "take-over-waits" }) {
		t.Fatalf("while the other side runs, the plan is %s, with %v", s.Plan, s.Problems)
	}
	other := *o.otherState.Load()
	other.Superseded = &rules.Supersession{Cluster: s.State.Cluster(), By: s.State.ID}
	o.otherState.Store(&other)
	stopped := time.Now()
	select {
	case started := <-o.member.started:
		if took := started.Sub(stopped); took < overruledLockWait || took > overruledLockWait+2*memberInterval {
			t.Errorf("the member started %v after the other side had stopped", took)
		}
	case <-time.After(time.Hour):
		t.Error("the member never starts")
	}
}

func TestOverrulingWaitsForLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { startOverruling(t).checkStartsAfterOtherStops(t) })
}

func TestGiveUpEndsOverrulingWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := startOverruling(t)
		time.Sleep(10 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := o.GiveUp(ctx, o.overruled); err != nil || o.State().Member || o.State().TargetCluster != o.overruled || len(o.member.started) > 0 {
			t.Errorf("the state is %+v: %v", o.State(), err)
		}
	})
}

// A give-up that has failed neither discards the data later, nor shortens the wait.
func TestFailedGiveUpHasNoEffect(t *testing.T) {
	for cause, timeout := range map[string]time.Duration{"time-out": 0, "failed save": time.Second} {
		t.Run(cause, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := startOverruling(t)
				time.Sleep(time.Second)
				o.saveFails.Store(timeout > 0)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if err := o.GiveUp(ctx, o.overruled); err == nil {
					t.Fatal("the call has succeeded")
				}
				o.saveFails.Store(false)
				o.checkStartsAfterOtherStops(t)
			})
		})
	}
}
