package gossip_test

import (
	"crypto/rand"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// gossiper is one node's gossip in a test.
type gossiper struct {
	*gossip.Gossip
	addr netip.AddrPort
	id   string
	gate *gossip.Gate
}

type gossipOptions struct {
	cluster string
	key     []byte
	secrets gossip.Secrets
	id      string
	member  string
	seeds   []netip.AddrPort
	sockets *bootstrap.Sockets
	log     *slog.Logger
	quick   bool

	advertise netip.Addr // loopback if it is zero
}

func startGossip(t *testing.T, o gossipOptions) *gossiper {
	t.Helper()
	if o.sockets == nil {
		o.sockets = bind(t)
	}
	if o.id == "" {
		o.id = rules.NewState().ID
	}
	if o.cluster == "" {
		o.cluster = "acme"
	}
	p := o.sockets.Ports
	if !o.advertise.IsValid() {
		o.advertise = loopback
	}
	at := func(port int) netip.AddrPort { return netip.AddrPortFrom(o.advertise, uint16(port)) }
	g := &gossiper{addr: at(p.Gossip), id: o.id, gate: &gossip.Gate{}}
	c := gossip.Config{
		Cluster: o.cluster, Key: o.key, Secrets: o.secrets, Seeds: o.seeds, TCP: o.sockets.TCP, UDP: o.sockets.UDP, Gate: g.gate, Logger: o.log,
		Self: gossip.Peer{
			ID:      o.id,
			Name:    "n-" + o.id[:2],
			Boot:    rules.NewBoot(),
			Phase:   "waiting",
			Member:  o.member,
			Version: "0.0.1",
			Quorate: "1.6.0",
			Gossip:  at(p.Gossip),
			RPC:     at(p.RPC),
			Raft:    at(p.Raft),
		},
	}
	if o.quick {
		c.Quick()
	}
	var err error
	if g.Gossip, err = gossip.Start(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Close(); err != nil {
			t.Errorf("close gossip: %v", err)
		}
	})
	return g
}

func gossipKey() []byte {
	b := make([]byte, 32)
	rand.Read(b)
	return b
}

// testTimeout bounds waits that normally take milliseconds, or seconds if memberlist must first declare a node dead.
const testTimeout = 2 * time.Minute

// until waits for a condition on what gossip shows.
func (g *gossiper) until(t *testing.T, what string, ok func([]gossip.Peer) bool) []gossip.Peer {
	t.Helper()
	deadline := time.NewTimer(testTimeout)
	defer deadline.Stop()
	for {
		changed := g.Changed()
		peers := g.Peers()
		if ok(peers) {
			return peers
		}
		select {
		case <-changed:
		case <-deadline.C:
			t.Fatalf("%s: not within %v: %+v, tries %+v", what, testTimeout, peers, g.Tries())
		}
	}
}

func alive(n int) func([]gossip.Peer) bool {
	return func(peers []gossip.Peer) bool {
		have := 0
		for _, p := range peers {
			if p.Alive {
				have++
			}
		}
		return have == n
	}
}

// TestGossipFinds starts three nodes with one seed and checks that each receives the others' metadata.
func TestGossipFinds(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key})
	seeds := []netip.AddrPort{a.addr}
	b := startGossip(t, gossipOptions{key: key, seeds: seeds})
	c := startGossip(t, gossipOptions{key: key, seeds: seeds})
	for _, g := range []*gossiper{a, b, c} {
		for _, p := range g.until(t, "all nodes see each other", alive(2)) {
			if p.Name != "n-"+p.ID[:2] || p.Phase != "waiting" || p.Version != "0.0.1" || p.Quorate != "1.6.0" || p.Boot == "" || !p.RPC.IsValid() ||
				!p.Raft.IsValid() || p.Since.IsZero() || p.Foreign {
				t.Errorf("peer = %+v", p)
			}
		}
	}
	a.SetPhase("member", strings.Repeat("a", 16))
	c.until(t, "a change is heard", func(peers []gossip.Peer) bool {
		return slices.ContainsFunc(peers, func(p gossip.Peer) bool { return p.ID == a.id && p.Phase == "member" && p.Member != "" })
	})
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	a.until(t, "a goodbye is heard", alive(1))
	if err := b.Close(); err != nil {
		t.Errorf("a second Close: %v", err)
	}
}

// TestGossipManyTargets adds a live address after more dead ones than are retained.
func TestGossipManyTargets(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a, b := startGossip(t, gossipOptions{key: key}), startGossip(t, gossipOptions{key: key})
	for i := range byte(100) {
		a.AddTargets(netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 1, i}), 1))
	}
	a.AddTargets(b.addr)
	a.until(t, "the other node is found", alive(1))
}

// TestGossipComesBack restarts a node with the same ID on another port. Leaving gracefully releases the old address.
func TestGossipComesBack(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key})
	b := startGossip(t, gossipOptions{key: key, seeds: []netip.AddrPort{a.addr}})
	first := a.until(t, "b is there", alive(1))[0]
	b.until(t, "a is there", alive(1)) // or there is nobody to say goodbye to
	b.Close()
	a.until(t, "b is gone", alive(0))
	startGossip(t, gossipOptions{key: key, id: b.id, seeds: []netip.AddrPort{a.addr}})
	now := a.until(t, "b is back", func(p []gossip.Peer) bool { return p[0].Alive && p[0].Boot != first.Boot })[0]
	if now.Gossip == first.Gossip {
		t.Errorf("still at %v", now.Gossip)
	}
}

// TestGossipMoves restarts a crashed node at another address. Its name stays bound to the old address until that has
// been dead for a while.
func TestGossipMoves(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key, quick: true})
	b := startGossip(t, gossipOptions{key: key, quick: true, seeds: []netip.AddrPort{a.addr}})
	a.until(t, "b is there", alive(1))
	b.gate.Shut()
	b.Close()
	moved := startGossip(t, gossipOptions{key: key, quick: true, id: b.id, seeds: []netip.AddrPort{a.addr}})
	a.until(t, "b is at its new address", func(p []gossip.Peer) bool { return p[0].Alive && p[0].Gossip == moved.addr })
}

// TestGossipStrangers checks that nodes with another key or cluster name are rejected.
func TestGossipStrangers(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key})
	seeds := []netip.AddrPort{a.addr}
	for _, g := range []*gossiper{
		startGossip(t, gossipOptions{key: gossipKey(), seeds: seeds}),
		startGossip(t, gossipOptions{key: key, cluster: "other", seeds: seeds}),
	} {
		tries := g.untilTried(t, a.addr)
		if tries.Err == nil {
			t.Errorf("a stranger joined")
		}
		if len(g.Peers()) != 0 {
			t.Errorf("a stranger sees %+v", g.Peers())
		}
	}
	if len(a.Peers()) != 0 {
		t.Errorf("the node sees strangers: %+v", a.Peers())
	}
}

func (g *gossiper) untilTried(t *testing.T, addr netip.AddrPort) gossip.JoinTry {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, try := range g.Tries() {
			if try.Addr == addr {
				return try
			}
		}
	}
	t.Fatalf("never tried %v", addr)
	return gossip.JoinTry{}
}

// TestGossipForeign connects two clusters with the same name and secret. Each marks the other as foreign, and they do
// not merge.
func TestGossipForeign(t *testing.T) {
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key, member: strings.Repeat("a", 16)})
	b := startGossip(t, gossipOptions{key: key, member: strings.Repeat("b", 16), seeds: []netip.AddrPort{a.addr}})
	for _, g := range []*gossiper{a, b} {
		g.until(t, "the foreign member is seen", func(p []gossip.Peer) bool {
			return len(p) == 1 && p[0].Foreign && !p[0].Alive
		})
	}
	b.untilTried(t, a.addr) // the lists were exchanged
	if p := b.Peers()[0]; p.Alive {
		t.Errorf("a foreign member was let in: %+v", p)
	}
}

// TestGossipUDP simulates a firewall that allows only TCP: the peer stays alive while its last UDP ack ages.
func TestGossipUDP(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	key := gossipKey()
	a := startGossip(t, gossipOptions{key: key, quick: true})
	b := startGossip(t, gossipOptions{key: key, quick: true, seeds: []netip.AddrPort{a.addr}})
	a.until(t, "b is there", alive(1))
	testenv.Eventually(t, testTimeout, "a UDP ack is recorded", func() bool { return !a.Peers()[0].UDP.IsZero() })
	b.gate.ShutUDP()
	// A busy machine may miss a probe, which marks the peer dead until it rejoins, even if TCP works. Without TCP, no
	// peer would stay alive for four seconds.
	const long = 4 * time.Second
	var peer gossip.Peer
	aliveWithoutUDP := func() bool {
		peer = a.Peers()[0]
		return peer.Alive && time.Since(peer.Since) > long && time.Since(peer.UDP) > long
	}
	if !testenv.Poll(testTimeout, aliveWithoutUDP) {
		t.Fatalf("peer = %+v, want it alive over TCP with no recent UDP ack", peer)
	}
}

// TestGossipConflict runs one node ID twice.
func TestGossipConflict(t *testing.T) {
	t.Parallel()
	key, id := gossipKey(), rules.NewState().ID
	a := startGossip(t, gossipOptions{key: key})
	seeds := []netip.AddrPort{a.addr}
	first := startGossip(t, gossipOptions{key: key, id: id, seeds: seeds})
	a.until(t, "the first is there", alive(1))
	second := startGossip(t, gossipOptions{key: key, id: id, seeds: seeds})
	a.until(t, "the second is noticed", func([]gossip.Peer) bool { return len(a.Conflicts()) > 0 })
	got := a.Conflicts()[0]
	if pair := []netip.AddrPort{got.Have, got.Other}; got.ID != id || !slices.Contains(pair, first.addr) || !slices.Contains(pair, second.addr) {
		t.Errorf("conflict = %+v, want %v and %v", got, first.addr, second.addr)
	}
}

var loopback = netip.MustParseAddr("127.0.0.1")

func bind(t *testing.T) *bootstrap.Sockets {
	t.Helper()
	s, err := bootstrap.Bind(loopback, rules.Ports{}, rules.Ports{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// Tests inside the package cannot import bootstrap, which imports it.
func init() {
	gossip.BindForTest = func(t *testing.T) (net.Listener, *net.UDPConn, rules.Ports) {
		s := bind(t)
		return s.TCP, s.UDP, s.Ports
	}
}
