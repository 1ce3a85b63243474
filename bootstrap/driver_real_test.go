package bootstrap_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/testenv"
)

// realNode uses real sockets, gossip, cluster RPC and certificates. Only its member is fake.
type realNode struct {
	*vnode
	id     identity
	gate   *gossip.Gate
	gossip *gossip.Gossip
}

// identity holds a node's keys and TLS configurations.
type identity struct {
	keys           *pki.Keys
	server, client *tls.Config
}

func newIdentity(t *testing.T, secret pki.Secret, cluster string) identity {
	t.Helper()
	keys, err := pki.Derive(secret, cluster)
	if err != nil {
		t.Fatal(err)
	}
	server, client, err := keys.Mint(pki.RoleVoter, 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(keys.CAPEM())
	return identity{
		keys:   keys,
		server: &tls.Config{Certificates: []tls.Certificate{server.TLS()}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: pool},
		client: &tls.Config{Certificates: []tls.Certificate{client.TLS()}, RootCAs: pool, ServerName: keys.ServerName()},
	}
}

// bindPortRanges finds n free ranges of ports.
func bindPortRanges(t *testing.T, n int) []*bootstrap.Sockets {
	t.Helper()
	var s []*bootstrap.Sockets
	for try := 0; len(s) < n; try++ {
		if try > 100 {
			t.Fatal("no free ports")
		}
		if b, err := bootstrap.Bind(loopback, bootstrap.PortsFrom(20000+4*rand.N(3000)), rules.Ports{}); err == nil {
			t.Cleanup(b.Close)
			s = append(s, b)
		}
	}
	return s
}

func joinOf(sockets []*bootstrap.Sockets) []string {
	var join []string
	for _, s := range sockets {
		join = append(join, fmt.Sprintf("127.0.0.1:%d", s.Ports.Gossip))
	}
	return join
}

// startReal starts node i of a join list.
func (w *fleet) startReal(i int, s *bootstrap.Sockets, join []string, cluster string, secret pki.Secret) *realNode {
	t := w.t
	t.Helper()
	list, err := bootstrap.ParseJoin(join, bootstrap.BasePort)
	if err != nil {
		t.Fatal(err)
	}
	own, _, err := bootstrap.OwnAddr{Seeds: list.Addrs, Port: s.Ports.Gossip}.Find()
	if err != nil {
		t.Fatal(err)
	}
	n := &realNode{vnode: &vnode{w: w, seeds: list.Addrs}, id: newIdentity(t, secret, cluster), gate: &gossip.Gate{}}
	n.own = rules.Own{Cluster: cluster, Voters: 3, Join: list.Texts(), Name: fmt.Sprint("n", i), Version: "0.0.1"}
	n.wipe()
	n.boot = rules.NewBoot()
	at := func(port int) netip.AddrPort { return netip.AddrPortFrom(own, uint16(port)) }
	n.own.Advertise = rules.Founder{ID: n.state.ID, Gossip: at(s.Ports.Gossip), RPC: at(s.Ports.RPC), PeerURL: fmt.Sprintf("https://%v", at(s.Ports.Raft))}
	key := n.id.keys.GossipKey()
	n.gossip, err = gossip.Start(gossip.Config{Cluster: cluster, Key: key[:], TCP: s.TCP, UDP: s.UDP, Seeds: list.Addrs, Gate: n.gate,
		Self: gossip.Peer{
			ID:      n.state.ID,
			Name:    n.own.Name,
			Boot:    n.boot,
			Version: n.own.Version,
			Gossip:  at(s.Ports.Gossip),
			RPC:     at(s.Ports.RPC),
			Raft:    at(s.Ports.Raft),
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.gossip.Close() })
	client := rpc.NewClient(rpc.ClientConfig{TLS: n.id.client, Cluster: cluster, Gate: n.gate})
	t.Cleanup(client.Close)
	n.vnode.prober, n.vnode.gossip = client.Probe, n.gossip
	w.register(n.vnode)
	n.start()
	server, err := rpc.Serve(rpc.ServerConfig{
		Listener:   s.RPC,
		TLS:        n.id.server,
		Cluster:    cluster,
		PeerStatus: n.driver.PeerStatus,
		OnProbe:    n.driver.OnProbe,
		Gate:       n.gate,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	return n
}

// waitRealTime waits in real time.
func (w *fleet) waitRealTime(what string, ok func() bool) time.Duration {
	w.t.Helper()
	start := time.Now()
	if !testenv.Poll(testTimeout, ok) {
		w.t.Fatalf("%s: not within %v\n%s", what, testTimeout, w)
	}
	return time.Since(start)
}

// TestThreeForm is an end-to-end test on loopback. The tests in this file do not run in parallel: a probe times out
// after one second, including the handshake, and under the race detector the handshakes of two clusters on one CPU take
// longer.
func TestThreeForm(t *testing.T) {
	w := newFleet(t)
	secret := pki.NewSecret()
	sockets := bindPortRanges(t, 3)
	join := joinOf(sockets)
	var nodes []*vnode
	for i, s := range sockets {
		nodes = append(nodes, w.startReal(i+1, s, join, "acme", secret).vnode)
	}
	took := w.waitRealTime("three form", formed(nodes...))
	t.Logf("formed in %v", took)
	w.assertOneCluster()
	roster := nodes[0].driver.State().Pledge
	for _, n := range nodes {
		s := n.driver.State()
		if !s.Pledge.Equal(*roster) {
			t.Errorf("%s is of roster %v, %s of %v", n.own.Name, s.Pledged(), nodes[0].own.Name, roster.Hash())
		}
		if f, ok := roster.Founder(n.own.Advertise.ID); !ok || f != n.own.Advertise {
			t.Errorf("the roster has %+v for %+v", f, n.own.Advertise)
		}
	}
	w.waitRealTime("all are reachable by RPC and gossip", func() bool {
		for _, n := range nodes {
			s := n.driver.Status()
			if len(s.Nodes) != 2 || len(s.Problems) != 0 || slices.ContainsFunc(s.Nodes, func(o bootstrap.NodeStatus) bool {
				return !o.Responds || !o.Gossip || o.Member != n.member() || o.Name == ""
			}) {
				return false
			}
		}
		return true
	})
}

// TestStrangersStayOut offers nodes with another secret or cluster name to two that wait for a third. Each reports the
// problem, and no cluster forms.
func TestStrangersStayOut(t *testing.T) {
	w := newFleet(t)
	secret := pki.NewSecret()
	sockets := bindPortRanges(t, 4)
	join := joinOf(sockets[:3])
	a := w.startReal(1, sockets[0], join, "acme", secret)
	b := w.startReal(2, sockets[1], join, "acme", secret)
	c := w.startReal(3, sockets[2], join, "acme", pki.NewSecret())
	d := w.startReal(4, sockets[3], join, "emca", secret)
	w.waitRealTime("all report a problem", func() bool {
		return a.hasProblem("seed-other-secret", join[2]) && c.hasProblem("seed-other-secret", join[0]) &&
			d.hasProblem("seed-other-secret", join[1]) && b.hasProblem("voters-missing", "waiting for 1 of 3")
	})
	for _, n := range []*realNode{a, b, c, d} {
		if s := n.driver.State(); s.Pledge != nil {
			t.Errorf("%s pledged itself to %v", n.own.Name, s.Pledge)
		}
	}
	for _, n := range []*realNode{c, d} {
		if p := n.gossip.Peers(); len(p) != 0 {
			t.Errorf("%s sees %+v by gossip", n.own.Name, p)
		}
	}
}

// TestCutOffWhileForming partitions one of three nodes at startup, then heals the partition.
func TestCutOffWhileForming(t *testing.T) {
	w := newFleet(t)
	secret := pki.NewSecret()
	sockets := bindPortRanges(t, 3)
	join := joinOf(sockets)
	a := w.startReal(1, sockets[0], join, "acme", secret)
	b := w.startReal(2, sockets[1], join, "acme", secret)
	a.gate.Shut()
	c := w.startReal(3, sockets[2], join, "acme", secret)
	w.waitRealTime("the two name the third", func() bool { return b.hasProblem("seed-silent", join[0]) && c.hasProblem("seed-silent", join[0]) })
	a.gate.Open()
	w.waitRealTime("three form", formed(a.vnode, b.vnode, c.vnode))
	w.assertOneCluster()
}
