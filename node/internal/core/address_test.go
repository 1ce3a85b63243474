//go:build unix

package core

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

func TestWaitForAddressIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reason string
	ctx = problem.OnWait(ctx, func(p problem.Problem) { reason = p.What; cancel() })
	_, err := newUnstartedCore(t).chooseAddress(ctx, bootstrap.OwnAddr{Explicit: "absent0"}, bootstrap.Search{}, "")
	if !errors.Is(err, context.Canceled) || !strings.Contains(reason, "absent0") {
		t.Errorf("it reports %q, and returns %v", reason, err)
	}
}

// A witness without a member knows the other addresses of a node, and must not report them as the one in question.
func TestWitnessDoesNotFallBack(t *testing.T) {
	keys, err := pki.Derive(pki.NewSecret(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	server, client, err := keys.Mint(pki.RoleVoter, 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ca := x509.NewCertPool()
	ca.AppendCertsFromPEM(keys.CAPEM())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	state, dead := rules.Begin(rules.NewState(), rules.NewBoot(), rules.DataNone), netip.MustParseAddrPort("127.0.0.1:1")
	status := rules.NewPeerStatus(state, rules.Own{Cluster: "acme", Voters: 3, Join: []string{dead.String()}, Version: "0.0.1",
		Advertise: rules.Founder{ID: state.ID, Gossip: dead, RPC: dead, PeerURL: "https://127.0.0.1:3"}})
	rpcServer, err := rpc.Serve(rpc.ServerConfig{Listener: l, Cluster: "acme", PeerStatus: func() rules.PeerStatus { return status },
		TLS: &tls.Config{Certificates: []tls.Certificate{server.TLS()}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: ca}})
	if err != nil {
		t.Fatal(err)
	}
	defer rpcServer.Close()
	stored := rules.State{Peers: []rules.KnownNode{{ID: state.ID, RPC: dead, Other: l.Addr().(*net.TCPAddr).AddrPort()}}}
	rpcClient := rpc.NewClient(rpc.ClientConfig{Cluster: "acme", State: func() rules.State { return stored },
		TLS: &tls.Config{Certificates: []tls.Certificate{client.TLS()}, RootCAs: ca, ServerName: keys.ServerName()}})
	defer rpcClient.Close()
	if a, err := rpcClient.Probe(t.Context(), dead, rpc.Caller{}); a.ID != state.ID {
		t.Fatalf("an ordinary query does not fall back: %v", err)
	}
	if id := newUnstartedCore(t).newWitness(&env.Cluster{RPCClient: rpcClient}).NodeAt(t.Context(), dead); id != "" {
		t.Errorf("the witness has reached %s at %s", id, dead)
	}
}

// Any ordinary node may become the learner, also one on another network.
func TestSelectWitnesses(t *testing.T) {
	node := func(id string, port uint16, cluster byte) bootstrap.NodeStatus {
		addr := netip.AddrPortFrom(netip.MustParseAddr("10.0.0.2"), port)
		return bootstrap.NodeStatus{ID: id, Member: rules.Hash{cluster}, Founder: rules.Founder{RPC: addr}}
	}
	nodes := []bootstrap.NodeStatus{node("proxy", 1, 0), node("learner", 2, 1), node("voter", 3, 1)}
	members := []embed.MemberInfo{{Name: "self"}, {Name: "learner", Learner: true}, {Name: "voter"}}
	for name, tt := range map[string]struct {
		nodes, members int
		isMember       bool
		want           string // the IDs, the number of addresses, and whether they are known
	}{
		"voter":               {3, 3, true, "[voter] 1 true"},
		"voter and learner":   {2, 2, true, "[learner] 1 true"},
		"sole member":         {1, 1, true, "[] 1 true"},
		"member that starts":  {3, 0, true, "[learner voter] 2 false"},
		"proxy node":          {3, 0, false, "[learner voter] 2 true"},
		"before the founding": {1, 0, false, "[] 1 true"},
	} {
		s := bootstrap.DriverStatus{State: rules.State{ID: "self", Member: tt.isMember}, Nodes: nodes[:tt.nodes]}
		w, known := selectWitnesses(s, members[:tt.members])
		if got := fmt.Sprint(w.IDs, len(w.Addrs), known); got != tt.want {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
	}
	if known, unknown := rpcPortOf("voter", nodes, 9), rpcPortOf("stranger", nodes, 9); known != 3 || unknown != 9 {
		t.Errorf("a witness connects to the ports %d and %d", known, unknown)
	}
}

func TestMembersMoveInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "virtual", Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(context.Background())
		<-m.Ready()
		take := func(ctx context.Context, when string, want bool) func(error) {
			end, ok := takeTurn(ctx, t.Context(), m.Client(), func(context.Context) error { return nil })
			if ok != want {
				t.Fatalf("%s: it may move: %t", when, ok)
			}
			return end
		}
		end := take(t.Context(), "at first", true)
		take(t.Context(), "during a move", false)
		take(wait.CanceledContext(), "after an error", true)
		end(nil)
		endLate := take(t.Context(), "after that move", true)
		time.Sleep(movingTTL + 2*time.Second)
		take(t.Context(), "after a mover has died", true)
		endLate(nil)
		take(t.Context(), "after an expired turn has ended", false)
	})
}
