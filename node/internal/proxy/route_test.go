package proxy

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
)

// Right after the leader dies there is no member list. A proxy node finds the next leader among the previous members.
func TestRouteBetweenLeaders(t *testing.T) {
	listed := []env.MemberAddr{{Node: "a", RPCAddr: netip.MustParseAddrPort("10.0.0.1:4781")}, {Node: "b", RPCAddr: netip.MustParseAddrPort("10.0.0.2:4781")}}
	r := &route{self: "guest", list: func() []env.MemberAddr { return listed }}
	if n := len(r.rankedMembers()); n != 2 {
		t.Fatalf("it knows %d members", n)
	}
	listed = nil
	if n := len(r.rankedMembers()); n != 2 {
		t.Errorf("without a leader it knows %d members", n)
	}
	listed = []env.MemberAddr{{Node: "c", RPCAddr: netip.MustParseAddrPort("10.0.0.3:4781")}}
	if m := r.rankedMembers(); len(m) != 1 || m[0] != listed[0].RPCAddr {
		t.Errorf("the next leader tells %v, and it knows %v", listed, m)
	}
}

// A rejection by the leader expires unless writes renew it.
func TestRouteForgetsOldLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &route{rejection: leaderRejection{by: netip.MustParseAddrPort("10.0.0.1:4781"), at: time.Now()}}
		time.Sleep(rejectionTTL / 2)
		if !r.recentRejection().by.IsValid() {
			t.Error("it is forgotten while writes wait for it")
		}
		time.Sleep(rejectionTTL)
		if at := r.recentRejection().by; at.IsValid() {
			t.Errorf("%s is a problem for ever", at)
		}
	})
}

// Each node has its own first choice, so the members share the proxy nodes.
func TestRouteBalancesLoad(t *testing.T) {
	r, _ := newFakeRoute()
	served := map[netip.AddrPort]int{}
	for i := range 300 {
		r.self = fmt.Sprint("guest", i)
		served[r.rankedMembers()[0]]++
	}
	for i := range 3 {
		if n := served[fakeAddr(i)]; n < 70 {
			t.Errorf("member %d is the first choice of %d of 300", i, n)
		}
	}
}

// A proxy node goes back to its first choice when that serves again, and not before.
func TestRouteReturnsToPreferredMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		first := r.rankedMembers()[0]
		f.at(first).hangs = true
		began := time.Now()
		c := mustConnect(t)(r.Dial(t.Context()))
		if c.To == first || time.Since(began) != hedgeDelay {
			t.Fatalf("%v serves after %v", c.To, time.Since(began))
		}
		serves := func(yes bool) func(net.Conn) bool { return func(c net.Conn) bool { c.Close(); return yes } }
		r.Return(t.Context(), serves(true))
		f.change(func() { f.at(first).hangs = false })
		r.Return(t.Context(), serves(false))
		if isClosed(c) {
			t.Error("it leaves a member that serves for one that does not")
		}
		r.Return(t.Context(), serves(true))
		if !isClosed(c) {
			t.Fatal("it stays")
		}
		c = mustConnect(t)(r.Dial(t.Context()))
		r.Return(t.Context(), serves(true))
		if c.To != first || isClosed(c) {
			t.Errorf("%v serves, and the first choice is %v", c.To, first)
		}
	})
}

func TestRouteReturnsToAdvertisedAddress(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		member := f.at(r.rankedMembers()[0])
		member.fallback = true
		c := mustConnect(t)(r.Dial(t.Context()))
		serves := func(c net.Conn) bool { return c.Close() == nil }
		if r.Return(t.Context(), serves); isClosed(c) {
			t.Error("it reconnects while the advertised address is unreachable")
		}
		f.change(func() { member.fallback = false })
		if r.Return(t.Context(), serves); !isClosed(c) || mustConnect(t)(r.Dial(t.Context())).Fallback {
			t.Error("it stays at the fallback address")
		}
	})
}

// Where two clusters have one name, a proxy node reads and writes in the same one. It changes only when its
// own has not served it for some seconds.
func TestRouteKeepsToOneCluster(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		ctx, must := t.Context(), mustConnect(t)
		reads := must(r.Dial(ctx))
		f.change(func() { f.members, f.listed = append(f.members, fakeMember{cluster: 2, leader: 4}), []int{3} })
		reads.Close()
		reads = must(r.Dial(ctx))
		if reads.Cluster != 1 {
			t.Fatal("it reads in the other cluster, while its own serves")
		}
		writes := must(r.Lead(ctx, leaderIs(4)))
		if writes.Cluster != 1 {
			t.Fatal("it writes in the other cluster")
		}

		f.change(func() { f.members[0].leader, f.members[1].leader, f.members[2].hangs = 0, 0, true })
		if c, err := r.Other(ctx); err != nil || c.(*rpc.EtcdConn).Cluster != 2 {
			t.Errorf("its own cluster is gone, and the second opinion is %v, %v", c, err)
		}
		f.change(func() { f.members[2] = fakeMember{cluster: 1} })
		reads.Close()
		if _, err := r.Dial(ctx); err == nil {
			t.Fatal("it leaves its cluster during an election")
		}
		time.Sleep(clusterSwitchDelay)
		reads = must(r.Dial(ctx))
		if reads.Cluster != 2 || !isClosed(writes) {
			t.Errorf("it reads in cluster %d, and writes in the first: %t", reads.Cluster, !isClosed(writes))
		}
		writes = must(r.Lead(ctx, leaderIs(4)))
		if writes.Cluster != 2 {
			t.Error("it still writes in the first cluster")
		}
	})
}

// Only the upstream is queried for the leader. A hung leader is abandoned once a new one is elected.
func TestRouteFindsLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		if c := mustConnect(t)(r.Lead(t.Context(), leaderIs(1))); c.To != fakeAddr(0) || f.queries != 0 {
			t.Errorf("it writes to %v, after %d queries", c.To, f.queries)
		}
		f.members[0].hangs = true
		f.members[1].leader = 2
		f.members[2].leader = 2
		began := time.Now()
		if c := mustConnect(t)(r.Lead(t.Context(), leaderIs(1))); c.To != fakeAddr(1) || time.Since(began) > 2*time.Second {
			t.Errorf("it writes to %v, after %v", c.To, time.Since(began))
		}
		time.Sleep(queryTimeout) // lets the query to the hung member time out
	})
}

// A full member sends a proxy node to the next one. If all are full, or the leader is, the status says so.
func TestMembersFull(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		problems := func() (codes []string) {
			for _, p := range (diagnosis.Facts{Now: time.Now(), Proxy: r.status(), Driver: &bootstrap.DriverStatus{}}).Status().Problems {
				if p.Code != "clock-wrong" { // virtual time begins in 2000
					codes = append(codes, p.Code)
				}
			}
			return codes
		}
		full := []string{"members-full"}
		for i := range f.members {
			f.members[i].err = rpc.ErrFull
		}
		began := time.Now()
		if _, err := r.Dial(t.Context()); err == nil || !slices.Equal(problems(), full) || time.Since(began) < fullBackoff {
			t.Errorf("all are full: %v after %v, problems %v", err, time.Since(began), problems())
		}
		f.change(func() { f.members[2].err = nil })
		if c := mustConnect(t)(r.Dial(t.Context())); c.To != fakeAddr(2) || problems() != nil {
			t.Errorf("one has capacity: %v serves, problems %v", c.To, problems())
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := r.Lead(short, leaderIs(1)); err == nil || !slices.Equal(problems(), full) {
			t.Errorf("the leader is full: %v, problems %v", err, problems())
		}
		f.change(func() { f.members[0].err = nil })
		mustConnect(t)(r.Lead(t.Context(), leaderIs(1)))
		if problems() != nil {
			t.Errorf("the leader has capacity: problems %v", problems())
		}
	})
}

// A persistently slow leader is queried rarely. A hung member has at most one query in flight.
func TestRouteBacksOffFromSlowMembers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		mustConnect(t)(r.Lead(t.Context(), leaderIs(1)))
		for range 600 {
			r.RecheckLeader(t.Context(), false)
			time.Sleep(100 * time.Millisecond)
		}
		f.change(func() {
			if f.queries > 3*80 {
				t.Errorf("%d queries in a minute", f.queries)
			}
			f.queries, f.members[2].hangs = 0, true
		})
		for range 10 {
			go r.query(t.Context(), fakeAddr(2))
		}
		time.Sleep(2 * queryTimeout)
		f.change(func() {
			if f.queries != 1 {
				t.Errorf("%d queries at once to one member", f.queries)
			}
		})
	})
}

// A busy member gets time for its handshake. A paused one takes the connection too, and is passed over later.
func TestRouteWaitsForBusyMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		first := r.rankedMembers()[0]
		f.at(first).busy = acceptedHedgeDelay / 2
		if c := mustConnect(t)(r.Dial(t.Context())); c.To != first || f.dialed != 1 {
			t.Errorf("%v serves after %d connections, and the first choice is %v", c.To, f.dialed, first)
		}
		f.at(first).busy = time.Hour
		began := time.Now()
		if c := mustConnect(t)(r.Dial(t.Context())); c.To == first || time.Since(began) != acceptedHedgeDelay {
			t.Errorf("%v serves after %v", c.To, time.Since(began))
		}
	})
}

// If connections are accepted late, the hedged attempts have already started. Only one of them performs a handshake.
func TestHedgedDialHandshakesOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		for i := range f.members {
			f.members[i].acceptDelay, f.members[i].busy = 4*hedgeDelay, acceptedHedgeDelay/2
		}
		mustConnect(t)(r.Dial(t.Context()))
		time.Sleep(time.Minute)
		first := r.rankedMembers()[0]
		f.change(func() {
			f.at(first).err = rpc.ErrUnreachable
			if f.dialed != 3 || f.handshakes != 1 {
				t.Errorf("%d handshakes on %d connections", f.handshakes, f.dialed)
			}
		})
		began := time.Now()
		mustConnect(t)(r.Dial(t.Context()))
		if time.Since(began) != 4*hedgeDelay+acceptedHedgeDelay {
			t.Errorf("after a failed handshake, the next member serves after %v", time.Since(began))
		}
	})
}

// A client queries all nodes for the member list only when the known members fail or are unreachable.
func TestRouteIsDisconnected(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, _ := newFakeRoute()
		after := func(d time.Duration, want bool) {
			t.Helper()
			time.Sleep(d)
			if r.isDisconnected() != want {
				t.Errorf("isDisconnected is %v", !want)
			}
		}
		c := mustConnect(t)(r.Dial(t.Context()))
		after(time.Minute, false)
		c.Close()
		after(env.ProxyCheckInterval, false) // it is still connecting
		after(queryTimeout, true)
		mustConnect(t)(r.Dial(t.Context())).Close()
		r.recordFailure(rpc.ErrUnreachable)
		after(env.ProxyCheckInterval, true)
	})
}

// handshakeCounter accepts every connection, and lets every query time out.
type handshakeCounter struct{ made int }

func (h *handshakeCounter) Probe(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) {
	h.made++
	return rules.PeerStatus{}, rpc.ErrUnreachable
}

func (h *handshakeCounter) Etcd(_ context.Context, _ netip.AddrPort, accepted func()) (*rpc.EtcdConn, error) {
	h.made++
	accepted()
	return nil, rpc.ErrUnreachable
}

// Queries and connections share one limiter, and queries never delay a connection.
func TestHandshakeLimiter(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		h := &handshakeCounter{}
		b, began := newHandshakeLimiter(h), time.Now()
		for range 100 {
			b.Probe(t.Context(), fakeAddr(0), rpc.Caller{})
		}
		b.Etcd(t.Context(), fakeAddr(0), nil)
		if h.made != queryBurst+1 || time.Since(began) > 0 {
			t.Errorf("%d handshakes after %v", h.made, time.Since(began))
		}
		for time.Since(began) < time.Minute && h.made < 1000 {
			b.Probe(t.Context(), fakeAddr(0), rpc.Caller{})
			b.Etcd(t.Context(), fakeAddr(0), nil)
		}
		if h.made < 50 || h.made > 61+connectBurst {
			t.Errorf("%d handshakes in a minute", h.made)
		}
	})
}

// However long an election takes, a proxy node polls only the member that serves it.
func TestRouteWaitsForElection(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r, f := newFakeRoute()
		elected := time.Now().Add(10 * time.Second)
		c := mustConnect(t)(r.Lead(t.Context(), func(context.Context) (uint64, error) {
			if time.Now().Before(elected) {
				return 0, nil
			}
			return 1, nil
		}))
		if c.To != fakeAddr(0) || f.queries != 0 {
			t.Errorf("it writes to %v, after %d queries", c.To, f.queries)
		}
	})
}
