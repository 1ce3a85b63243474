package proxy

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

// fakeMembers are the members that a route reaches, in virtual time. Member i has raft ID i+1.
type fakeMembers struct {
	mu         sync.Mutex
	members    []fakeMember
	listed     []int // indexes of the members on the list
	queries    int   // cluster RPC queries
	dialed     int   // connections for etcd
	handshakes int   // those of them with a handshake
}

type fakeMember struct {
	cluster     uint64
	leader      uint64 // in this member's view; without one it refuses etcd connections
	hangs       bool
	fallback    bool          // it responds only at another address than its advertised one
	acceptDelay time.Duration // until the connection is accepted
	busy        time.Duration // between the connection and the greeting
	err         error
}

func fakeAddr(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 4781)
}

// newFakeRoute returns a route to three members of cluster 1, of which the first leads.
func newFakeRoute() (*route, *fakeMembers) {
	f := &fakeMembers{members: slices.Repeat([]fakeMember{{cluster: 1, leader: 1}}, 3), listed: []int{0, 1, 2}}
	return &route{self: "guest", client: f, list: f.list, log: slog.New(slog.DiscardHandler)}, f
}

func (f *fakeMembers) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakeMembers) at(addr netip.AddrPort) *fakeMember { return &f.members[addr.Addr().As4()[3]] }

func (f *fakeMembers) list() (l []env.MemberAddr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, i := range f.listed {
		l = append(l, env.MemberAddr{Node: fmt.Sprint("n", i), RPCAddr: fakeAddr(i), Raft: uint64(i + 1)})
	}
	return l
}

func (f *fakeMembers) reach(ctx context.Context, addr netip.AddrPort) (m fakeMember, err error) {
	f.change(func() { m = *f.at(addr) })
	if m.hangs {
		wait.Sleep(ctx, 5*time.Second)
		return m, rpc.ErrUnreachable
	}
	return m, nil
}

func (f *fakeMembers) Etcd(ctx context.Context, addr netip.AddrPort, accepted func()) (*rpc.EtcdConn, error) {
	var acceptDelay, busy time.Duration
	f.change(func() { f.dialed++; acceptDelay, busy = f.at(addr).acceptDelay, f.at(addr).busy })
	wait.Sleep(ctx, acceptDelay)
	if busy > 0 && accepted != nil {
		accepted()
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	f.change(func() { f.handshakes++ })
	wait.Sleep(ctx, busy)
	m, err := f.reach(ctx, addr)
	if err = cmp.Or(err, m.err); err != nil || m.leader == 0 {
		return nil, cmp.Or(err, rpc.ErrUnreachable)
	}
	c, _ := net.Pipe()
	return &rpc.EtcdConn{Conn: c, To: addr, Cluster: m.cluster, Fallback: m.fallback}, nil
}

func (f *fakeMembers) Probe(ctx context.Context, addr netip.AddrPort, _ rpc.Caller) (rules.PeerStatus, error) {
	f.change(func() { f.queries++ })
	m, err := f.reach(ctx, addr)
	a := rules.PeerStatus{RunningID: rules.RaftID(addr.Addr().As4()[3] + 1), Leader: rules.RaftID(m.leader), Advertise: rules.Founder{RPC: addr}}
	if m.fallback {
		a.FallbackSince = time.Now()
	}
	return a, err
}

func isClosed(c net.Conn) bool { return c.SetDeadline(time.Time{}) != nil }

func leaderIs(id uint64) func(context.Context) (uint64, error) {
	return func(context.Context) (uint64, error) { return id, nil }
}

// mustConnect returns a function that fails the test on a dial error.
func mustConnect(t *testing.T) func(net.Conn, error) *memberConn {
	return func(c net.Conn, err error) *memberConn {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return c.(*memberConn)
	}
}

// inVirtualTime runs test in virtual time on one processor: on several, the race detector of Go 1.26 can
// crash at a bubble's timers. The caller must not be a parallel test.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, test)
}
