package rpc_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// A port responds as the node that it was last given. Without one, its queries hang, and it closes other connections.
type port struct {
	addr     netip.AddrPort
	node     atomic.Pointer[rules.PeerStatus]
	requests atomic.Int64
	close    func()
}

func newPort(t *testing.T, id identity) *port {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &port{addr: l.Addr().(*net.TCPAddr).AddrPort()}
	sendAddr := func(c net.Conn) { io.WriteString(c, p.addr.String()) }
	server, err := rpc.Serve(rpc.ServerConfig{
		Listener: l, TLS: id.server, Cluster: "acme", OnProbe: func(rpc.Caller) {}, Etcd: sendAddr, Files: sendAddr,
		Problems: func() []byte { return []byte(p.addr.String()) },
		PeerStatus: func() rules.PeerStatus {
			p.requests.Add(1)
			if a := p.node.Load(); a != nil {
				return *a
			}
			<-t.Context().Done()
			return newPeerStatus()
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.close = sync.OnceFunc(server.Close)
	t.Cleanup(p.close)
	return p
}

// serveMember makes p respond as a member that advertises another port, or p itself.
func (p *port) serveMember(a rules.PeerStatus, advertised *port) {
	a.Member, a.Advertise.RPC = rules.Hash{1}, advertised.addr
	p.node.Store(&a)
}

// A twoNetworks is a member with two addresses, and a node without a member that has met it at the other one.
type twoNetworks struct {
	*rpc.Client
	t                 *testing.T
	member            rules.PeerStatus
	advertised, other *port
	state             rules.State
	restart           func()
}

func newTwoNetworks(t *testing.T) *twoNetworks {
	t.Parallel()
	id := acme(t)
	s := &twoNetworks{t: t, member: newPeerStatus(), advertised: newPort(t, id), other: newPort(t, id)}
	s.restart = func() {
		s.Client = rpc.NewClient(rpc.ClientConfig{TLS: id.client, Cluster: "acme", State: func() rules.State { return s.state }})
		t.Cleanup(s.Client.Close)
	}
	s.restart()
	s.other.serveMember(s.member, s.advertised)
	s.mustReach(s.other, "at the first contact")
	return s
}

func (s *twoNetworks) mustReach(p *port, when string) rules.PeerStatus {
	s.t.Helper()
	a, err := s.Probe(s.t.Context(), p.addr, caller)
	if err != nil || a.ID != s.member.ID {
		s.t.Fatalf("%s: got node %q, want %q; err = %v", when, a.ID, s.member.ID, err)
	}
	return a
}

// mustMiss checks that ask does not reach the member by its advertised address.
func (s *twoNetworks) mustMiss(probe func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error)) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	if a, err := probe(ctx, s.advertised.addr, caller); err == nil {
		s.t.Errorf("node %s has responded", a.ID)
	}
}

func TestFallbackServesEveryCall(t *testing.T) {
	s := newTwoNetworks(t)
	first := s.mustReach(s.advertised, "while the advertised address hangs")
	if first.Other != s.other.addr || first.FallbackSince.IsZero() {
		t.Errorf("Other = %v, FallbackSince = %v", first.Other, first.FallbackSince)
	}
	if a := s.mustReach(s.other, "in a poll of the other address"); !a.FallbackSince.Equal(first.FallbackSince) {
		t.Errorf("FallbackSince has changed to %v", a.FallbackSince)
	}
	check := func(call string, got []byte, err error) {
		if string(got) != s.other.addr.String() {
			t.Errorf("%s: connected to %q, want %s; err = %v", call, got, s.other.addr, err)
		}
	}
	got, err := s.Problems(t.Context(), s.advertised.addr, s.member.ID)
	check("Problems", got, err)
	files, err := s.Files(t.Context(), s.advertised.addr.String())
	if err != nil {
		t.Fatal(err)
	}
	got, err = io.ReadAll(files)
	check("Files", got, err)
	etcd, err := s.Etcd(t.Context(), s.advertised.addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err = io.ReadAll(etcd)
	if check("Etcd", got, err); !etcd.Fallback {
		t.Error("the connection does not say that it is a fallback")
	}
}

func TestFallbackPrefersAdvertisedAddress(t *testing.T) {
	s := newTwoNetworks(t)
	s.mustReach(s.advertised, "while the advertised address hangs")
	s.advertised.serveMember(s.member, s.advertised)
	// A node that polls its join entry notices the repair too. On a busy machine, the head start can be too short.
	for start := time.Now(); !s.mustReach(s.other, "after the repair").FallbackSince.IsZero(); {
		if time.Since(start) > 10*time.Second {
			t.Fatal("the node stays at the other address")
		}
	}
	const queries = 20
	before := s.other.requests.Load()
	for range queries {
		s.mustReach(s.advertised, "while both addresses work")
	}
	if n := s.other.requests.Load() - before; n > queries/4 {
		t.Errorf("%d of %d queries went to the other address too", n, queries)
	}
	s.advertised.node.Store(nil)
	s.mustReach(s.advertised, "when the advertised address fails again")
}

func TestFallbackChecksNodeID(t *testing.T) {
	s := newTwoNetworks(t)
	s.advertised.node.Store(new(newPeerStatus())) // as the own machine does at the address of Docker's bridge
	s.mustReach(s.advertised, "with another node at the advertised address")
	s.advertised.node.Store(nil)
	s.other.node.Store(new(newPeerStatus()))
	s.mustMiss(s.Probe)
}

func TestFallbackAcceptsNewOwnerOfAddress(t *testing.T) {
	s := newTwoNetworks(t)
	s.member = newPeerStatus()
	s.other.node.Store(nil)
	s.advertised.serveMember(s.member, s.advertised)
	if a := s.mustReach(s.advertised, "after the machine was replaced"); a.Other.IsValid() {
		t.Errorf("it inherits the address %s", a.Other)
	}
}

func TestFallbackSurvivesRestart(t *testing.T) {
	s := newTwoNetworks(t)
	s.state.Peers = []rules.KnownNode{{ID: s.member.ID, RPC: s.advertised.addr, Other: s.other.addr}}
	s.restart()
	s.mustReach(s.advertised, "after the restart")
}

// The leader's list is all that a node learns of a follower that has moved.
func TestFallbackUsesFormerAddress(t *testing.T) {
	s := newTwoNetworks(t)
	s.restart()
	leader := newPeerStatus()
	for _, at := range []*port{s.other, s.advertised} {
		leader.List = []rules.ListEntry{{ID: 1, Node: s.member.ID, URL: "https://127.0.0.1:3", RPC: at.addr}}
		leader.Member = rules.Hash{1}
		s.other.node.Store(new(leader))
		if _, err := s.Probe(t.Context(), s.other.addr, caller); err != nil {
			t.Fatal(err)
		}
	}
	s.other.serveMember(s.member, s.advertised)
	s.mustReach(s.advertised, "after the move")
}

func TestMembersAndWitnessesNeverFallBack(t *testing.T) {
	s := newTwoNetworks(t)
	s.mustMiss(s.ProbeDirect)
	s.state.Started = true
	s.mustMiss(s.Probe)
	s.state.RaftID = 4
	s.mustReach(s.advertised, "while it is admitted, and no member yet")
	s.state.Member = true
	s.mustMiss(s.Probe)
	if got, _ := s.Problems(t.Context(), s.advertised.addr, s.member.ID); string(got) == s.other.addr.String() {
		t.Error("a member's request went to the other address")
	}
}

func TestRenumberingCostsOneQuery(t *testing.T) {
	s := newTwoNetworks(t)
	s.restart()
	for _, p := range []*port{s.other, s.advertised} {
		p.serveMember(s.member, p)
		if a := s.mustReach(p, "at its only address"); a.Other.IsValid() {
			t.Errorf("the state file would keep %s", a.Other)
		}
	}
	before := s.advertised.requests.Load()
	if _, err := s.Problems(t.Context(), s.advertised.addr, s.member.ID); err != nil || s.advertised.requests.Load() != before+1 {
		t.Errorf("%d requests instead of one, err = %v", s.advertised.requests.Load()-before, err)
	}
}

// The member's process restarts while one of its addresses is silent. Callers must learn that at once, to try again.
func TestFallbackReportsStoppedMember(t *testing.T) {
	for _, working := range []string{"advertised", "other"} {
		t.Run(working, func(t *testing.T) {
			s := newTwoNetworks(t)
			stopping, silent := s.other, s.advertised
			if working == "advertised" {
				stopping, silent = silent, stopping
				silent.node.Store(nil)
				stopping.serveMember(s.member, s.advertised)
			}
			s.mustReach(s.advertised, "before the stop")
			stopping.close()
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // before the silent address times out
			defer cancel()
			_, err := s.Probe(ctx, s.advertised.addr, caller)
			if !errors.Is(err, rpc.ErrUnreachable) || ctx.Err() != nil {
				t.Errorf("got %v, and the context has %v", err, ctx.Err())
			}
		})
	}
}

// A client that has Docker too is refused at the address of that bridge, although the member runs.
func TestFallbackAfterRefusal(t *testing.T) {
	s := newTwoNetworks(t)
	s.advertised.close()
	s.mustReach(s.advertised, "while the advertised address refuses")
}
