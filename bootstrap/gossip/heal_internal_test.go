package gossip

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// quick speeds up memberlist's timers tenfold.
func quick(c *memberlist.Config) {
	c.ProbeInterval, c.ProbeTimeout = 100*time.Millisecond, 50*time.Millisecond
	c.GossipInterval = 20 * time.Millisecond
	c.SuspicionMaxTimeoutMult = 2
	c.GossipToTheDeadTime = 500 * time.Millisecond
	c.TCPTimeout = 500 * time.Millisecond
	c.PushPullInterval /= 10
	c.DeadNodeReclaimTime /= 10 // zero still means never
}

// Quick speeds up gossip and retains dead nodes. It leaves enough time for a TCP ack on a busy machine.
func (c *Config) Quick() {
	c.rejoinInterval = 300 * time.Millisecond
	c.tune = func(m *memberlist.Config) {
		quick(m)
		m.ProbeInterval, m.ProbeTimeout = 300*time.Millisecond, 100*time.Millisecond
		m.GossipToTheDeadTime = time.Hour
	}
}

// tuned is a node with custom memberlist settings and a gate to partition it.
type tuned struct {
	*Gossip
	gate Gate
}

func startTuned(t *testing.T, tune func(*memberlist.Config), seeds ...netip.AddrPort) *tuned {
	t.Helper()
	lo := netip.MustParseAddr("127.0.0.1")
	tcp, udp, ports := BindForTest(t)
	var err error
	at := func(port int) netip.AddrPort { return netip.AddrPortFrom(lo, uint16(port)) }
	n := &tuned{}
	n.Gossip, err = Start(Config{
		Cluster:        "acme",
		Key:            bytes.Repeat([]byte{7}, 32),
		TCP:            tcp,
		UDP:            udp,
		Seeds:          seeds,
		Gate:           &n.gate,
		tune:           tune,
		rejoinInterval: 300 * time.Millisecond,
		Self:           Peer{ID: rules.NewState().ID, Boot: rules.NewBoot(), Gossip: at(ports.Gossip), RPC: at(ports.RPC), Raft: at(ports.Raft)},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// longTCPTimeout lets memberlist wait for an address for longer than a test does.
func longTCPTimeout(c *memberlist.Config) { c.TCPTimeout = time.Hour }

func assertClosesPromptly(t *testing.T, n *tuned) {
	t.Helper()
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("Close waits")
	}
}

// TestGossipClose checks that Close does not wait for addresses that are absent, refuse or hang.
func TestGossipClose(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	refuses := netip.MustParseAddrPort("127.0.0.1:1")
	hangs := listener.Addr().(*net.TCPAddr).AddrPort()
	for _, seeds := range [][]netip.AddrPort{nil, {refuses}, {hangs}} {
		t.Run(fmt.Sprint(seeds), func(t *testing.T) {
			n := startTuned(t, longTCPTimeout, seeds...)
			if slices.Contains(seeds, hangs) {
				c, err := listener.Accept() // the join is in flight
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
			}
			assertClosesPromptly(t, n)
		})
	}
}

// TestGossipHeals partitions a node until both sides have forgotten each other, which memberlist never repairs.
func TestGossipHeals(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := []*tuned{startTuned(t, quick)}
	for range 2 {
		all = append(all, startTuned(t, quick, all[0].cfg.Self.Gossip))
	}
	until := func(n *tuned, what string, alive int) {
		t.Helper()
		deadline := time.After(2 * time.Minute)
		for {
			changed, have := n.Changed(), 0
			for _, p := range n.Peers() {
				if p.Alive {
					have++
				}
			}
			if have == alive {
				return
			}
			select {
			case <-changed:
			case <-deadline:
				t.Fatalf("%s: %+v", what, n.Peers())
			}
		}
	}
	for _, n := range all {
		until(n, "all nodes see each other", 2)
	}
	lost := all[2]
	lost.gate.Shut()
	until(all[0], "the lost one is dead", 1)
	until(all[1], "the lost one is dead", 1)
	until(lost, "the others are dead", 0)
	time.Sleep(2 * time.Second) // long enough for dead nodes to be forgotten
	lost.gate.Open()
	for _, n := range all {
		until(n, "all nodes see each other again", 2)
	}
}

// BindForTest opens the ports of a node on loopback; gossip_test.go sets it.
var BindForTest func(*testing.T) (net.Listener, *net.UDPConn, rules.Ports)
