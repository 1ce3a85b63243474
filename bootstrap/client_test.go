package bootstrap

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// fakeNetwork serves a client's probes. Machine i is at 10.0.0.i.
type fakeNetwork struct {
	mu       sync.Mutex
	statuses map[netip.AddrPort]rules.PeerStatus
	errs     map[netip.AddrPort]error
	requests int
	saved    rules.State
}

func machineAt(i int) netip.AddrPort {
	return netip.MustParseAddrPort(fmt.Sprintf("10.0.0.%d:4781", i))
}

// addCluster adds a cluster of the given machines. The first is the leader if hasLeader is set.
func (net *fakeNetwork) addCluster(id byte, hasLeader bool, machines ...int) {
	net.mu.Lock()
	defer net.mu.Unlock()
	for _, i := range machines {
		a := rules.PeerStatus{ID: fmt.Sprint("id", i), Name: fmt.Sprint("n", i), Member: rules.Hash{id}, RunningID: rules.RaftID(i), Term: 2}
		a.Advertise = rules.Founder{ID: a.ID, RPC: machineAt(i), Gossip: netip.AddrPortFrom(machineAt(i).Addr(), 4780)}
		for _, j := range machines {
			e := rules.ListEntry{ID: rules.RaftID(j), Node: fmt.Sprint("id", j), URL: fmt.Sprintf("https://10.0.0.%d:4782", j)}
			if hasLeader && i == machines[0] {
				e.RPC, e.UpToDate = machineAt(j), true
			}
			a.List = append(a.List, e)
		}
		if hasLeader {
			a.Leader = rules.RaftID(machines[0])
		}
		net.statuses[machineAt(i)] = a
	}
}

func (net *fakeNetwork) powerOff(machines ...int) {
	net.mu.Lock()
	defer net.mu.Unlock()
	for _, i := range machines {
		delete(net.statuses, machineAt(i))
	}
}

func (net *fakeNetwork) probe(ctx context.Context, at netip.AddrPort, from rpc.Caller) (rules.PeerStatus, error) {
	net.mu.Lock()
	net.requests++
	a, on := net.statuses[at]
	err := net.errs[at]
	net.mu.Unlock()
	switch {
	case from != (rpc.Caller{}):
		return rules.PeerStatus{}, fmt.Errorf("%w: a client has named itself", rpc.ErrStranger)
	case err != nil:
		return rules.PeerStatus{}, err
	case !on:
		<-ctx.Done()
		return rules.PeerStatus{}, fmt.Errorf("%w: timed out", rpc.ErrUnreachable)
	}
	return a, nil
}

// client starts a client on machine 9 with that join list.
func (net *fakeNetwork) client(t *testing.T, join ...int) *Client {
	var seeds []netip.AddrPort
	for _, i := range join {
		seeds = append(seeds, machineAt(i))
	}
	c := StartClient(ClientConfig{State: net.saved, Cluster: "acme", Probe: net.probe, Logger: slog.New(slog.DiscardHandler),
		Seeds:    seeds,
		RPCAddrs: slices.Clone[[]netip.AddrPort],
		Local:    func(a netip.Addr) bool { return a == machineAt(9).Addr() },
		Save:     func(s rules.State) error { net.saved = s; return nil },
	})
	t.Cleanup(c.Close)
	return c
}

func newFakeNetwork() *fakeNetwork {
	return &fakeNetwork{statuses: map[netip.AddrPort]rules.PeerStatus{}, errs: map[netip.AddrPort]error{}}
}

func problemCodes(s DriverStatus) (codes []string) {
	for _, p := range s.Problems {
		codes = append(codes, p.Code)
	}
	return codes
}

// A client finds a leader that is not on its list, and then asks that one alone.
func TestClientPollsOnlyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork()
		w.addCluster(1, true, 5, 2, 4)
		c := w.client(t, 1, 2, 3)
		time.Sleep(5 * time.Second)
		if s := c.Status(); !s.MayProxy || s.Leader != 5 || len(s.Nodes) != 3 || s.Nodes[1].Name != "n4" || len(s.Problems) > 0 {
			t.Fatalf("%+v", s)
		}
		w.mu.Lock()
		w.requests = 0
		w.mu.Unlock()
		time.Sleep(10 * time.Minute)
		c.Close()
		if w.requests > 70 {
			t.Errorf("%d requests in ten minutes", w.requests)
		}

		// Its next start needs no machine of the list, and waits for none.
		w.powerOff(2)
		c = w.client(t, 1, 2, 3)
		time.Sleep(2 * clientGrace)
		if s := c.Status(); s.Leader != 5 {
			t.Errorf("after a restart: %+v", s)
		}
	})
}

// Where two clusters have one name, a client stays with its own while any member of that answers.
func TestClientStaysWithItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork()
		w.addCluster(2, true, 1, 2)
		c := w.client(t, 1, 2, 3, 4, 5)
		time.Sleep(time.Minute)
		w.addCluster(1, true, 3, 4, 5)
		w.addCluster(2, false, 1, 2)
		w.powerOff(1)
		time.Sleep(time.Minute)
		if s := c.Status(); s.Leader != 0 || len(s.List) != 2 || !slices.Equal(problemCodes(s), []string{"no-quorum"}) {
			t.Fatalf("while a member of its own answers: %+v", s)
		}
		w.powerOff(2)
		time.Sleep(time.Minute)
		if s := c.Status(); s.Leader != 3 || len(s.List) != 3 {
			t.Errorf("when none does: %+v", s)
		}
	})
}

func TestClientProblems(t *testing.T) {
	for want, prepare := range map[string]func(*fakeNetwork) []int{
		"client-alone":   func(w *fakeNetwork) []int { return []int{1, 2} },
		"client-early":   func(w *fakeNetwork) []int { w.addCluster(0, false, 1); return []int{1, 2} },
		"client-refused": func(w *fakeNetwork) []int { w.errs[machineAt(2)] = rpc.ErrOtherSecret; return []int{1, 2} },
		"client-listed":  func(w *fakeNetwork) []int { w.addCluster(1, true, 1, 2); return []int{1, 2, 9} },
		"":               func(w *fakeNetwork) []int { w.addCluster(1, true, 1, 2, 9); return []int{1, 2, 9} }, // a job beside a voter
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeNetwork()
			c := w.client(t, prepare(w)...)
			time.Sleep(time.Minute)
			if got := problemCodes(c.Status()); !slices.Equal(got, slices.DeleteFunc([]string{want}, func(s string) bool { return s == "" })) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

// The next leader has the address of the previous one, and is of a version whose list has no addresses.
func TestClientFollowsAnExchangeOfAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork()
		w.addCluster(1, true, 1, 2)
		c := w.client(t, 1, 2)
		time.Sleep(time.Second)
		w.mu.Lock()
		moved := w.statuses[machineAt(2)]
		moved.Advertise.RPC = machineAt(1)
		moved.Leader = 2
		moved.Term = 3
		w.statuses[machineAt(1)] = moved
		w.mu.Unlock()
		for range 20 {
			time.Sleep(2 * clientInterval)
			if s := c.Status(); s.Leader != 2 || s.Nodes[1].Founder.RPC != machineAt(1) {
				t.Fatalf("%+v", s)
			}
		}
	})
}

// A client asks only the leader, so it learns the members' addresses from that list alone.
func TestLeaderPublishesAddresses(t *testing.T) {
	list := withCounters([]rules.ListEntry{{ID: 1}, {ID: 2}}, []rules.ListEntry{{ID: 1, RPC: machineAt(1)}})
	if len(list) != 2 || list[0].RPC != machineAt(1) {
		t.Errorf("%+v", list)
	}
}

func TestClientStoresOtherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNetwork()
		net.addCluster(1, true, 1)
		c := net.client(t, 1)
		time.Sleep(time.Second)
		net.mu.Lock()
		a := net.statuses[machineAt(1)]
		a.Other = machineAt(7)
		net.statuses[machineAt(1)] = a
		net.mu.Unlock()
		time.Sleep(2 * clientInterval)
		c.Close()
		if peers := net.saved.Peers; len(peers) != 1 || peers[0].Other != a.Other {
			t.Errorf("it has stored %+v", peers)
		}
	})
}
