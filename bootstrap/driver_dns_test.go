package bootstrap_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

// zone is the DNS of a fleet.
type zone struct {
	mu            sync.Mutex
	hosts         map[string][]netip.Addr
	unresponsive  bool                 // drop all queries
	negativeTTL   time.Duration        // how long NXDOMAIN is cached
	negativeCache map[string]time.Time // expiry by name
	queryCount    int
}

// set replaces all names: "n1=10.0.0.1".
func (z *zone) set(records ...string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.hosts = map[string][]netip.Addr{}
	for _, r := range records {
		host, at, _ := strings.Cut(r, "=")
		z.hosts[host] = append(z.hosts[host], netip.MustParseAddr(at))
	}
}

func (z *zone) dropQueries() {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.unresponsive = true
}

func (z *zone) queries() int {
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.queryCount
}

func (z *zone) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	z.mu.Lock()
	z.queryCount++
	at, silent := z.hosts[host], z.unresponsive
	if time.Now().Before(z.negativeCache[host]) {
		at = nil
	} else if at == nil && z.negativeTTL > 0 {
		z.negativeCache[host] = time.Now().Add(z.negativeTTL)
	}
	z.mu.Unlock()
	switch {
	case silent:
		<-ctx.Done()
		return nil, ctx.Err()
	case at == nil:
		return nil, &net.DNSError{Err: "no such host", Name: host}
	}
	return at, nil
}

var threeNames = []string{"n1=10.0.0.1", "n2=10.0.0.2", "n3=10.0.0.3"}

// addNamed adds n1, n2 and n3, with their host names as the join list.
func (w *fleet) addNamed(records ...string) {
	w.dns.set(records...)
	for i := range 3 {
		w.add(i+1, 3, "n1", "n2", "n3")
	}
}

func (w *fleet) startAll() {
	for _, n := range w.all {
		n.start()
	}
}

func (w *fleet) stopAll() {
	for _, n := range w.all {
		n.stop()
	}
}

// move gives a machine that is down another address.
func (n *vnode) move(to string) *vnode {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	delete(n.w.nodes, n.own.Advertise.RPC)
	n.own.Advertise = founder(n.own.Advertise.ID, to)
	n.w.nodes[n.own.Advertise.RPC] = n
	return n
}

// allReachable reports whether every node reached all others in its last round.
func (w *fleet) allReachable() bool {
	return !slices.ContainsFunc(w.all, func(n *vnode) bool {
		silent := slices.DeleteFunc(slices.Clone(n.driver.Status().Nodes), func(s bootstrap.NodeStatus) bool { return s.Responds })
		return len(silent) > 0 || len(n.driver.Status().Nodes) < len(w.all)-1
	})
}

func TestNamesForm(t *testing.T) {
	for name, tt := range map[string]struct {
		records []string
		within  time.Duration
	}{
		"DNS knows all":      {threeNames, 1500 * time.Millisecond},
		"only the first":     {threeNames[:1], 1500 * time.Millisecond},
		"only the last":      {threeNames[2:], 4500 * time.Millisecond},
		"one leads to 127.x": {[]string{"n1=10.0.0.1", "n2=127.0.1.1", "n3=10.0.0.3"}, 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, w *fleet) {
				w.addNamed(tt.records...)
				for _, n := range w.all {
					n.gossip = &fleetGossip{w: w, self: n}
				}
				w.startAll()
				w.until("all are members", tt.within, formed(w.all...))
				time.Sleep(10 * time.Second)
				before := w.dns.queries()
				time.Sleep(time.Minute)
				if n := w.dns.queries() - before; n > 0 || len(w.all[0].driver.Status().Problems) > 0 {
					t.Errorf("%d DNS queries while no node is missing\n%s", n, w)
				}
			})
		})
	}
}

// fleetGossip is gossip that shows all nodes that run, once this one has reached another or was reached.
type fleetGossip struct {
	w      *fleet
	self   *vnode
	linked atomic.Bool
}

func (g *fleetGossip) AddTargets(l ...netip.AddrPort) {
	g.w.mu.Lock()
	defer g.w.mu.Unlock()
	for _, n := range g.w.all {
		if n != g.self && slices.Contains(l, n.own.Advertise.Gossip) {
			g.linked.Store(true)
			n.gossip.(*fleetGossip).linked.Store(true)
		}
	}
}

func (g *fleetGossip) Peers() (l []gossip.Peer) {
	for _, n := range g.w.all {
		if at := n.own.Advertise; n != g.self && g.linked.Load() && n.gossip.(*fleetGossip).linked.Load() {
			l = append(l, gossip.Peer{ID: at.ID, Gossip: at.Gossip, RPC: at.RPC, Alive: true})
		}
	}
	return l
}

func (*fleetGossip) Changed() <-chan struct{}     { return nil }
func (*fleetGossip) SetPhase(string, string)      {}
func (*fleetGossip) Conflicts() []gossip.Conflict { return nil }

// All pods start at once, their names come a second later, and DNS keeps "no such name" for 30 s.
func TestNamesComeLate(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.dns.negativeTTL, w.dns.negativeCache = 30*time.Second, map[string]time.Time{}
		w.addNamed()
		for _, n := range w.all {
			n.gossip = &fleetGossip{w: w, self: n}
		}
		w.startAll()
		time.Sleep(time.Second)
		w.dns.set(threeNames...)
		w.until("all are members", 4*time.Second, formed(w.all...))
	})
}

// Members that find each other need no DNS, until a caller waits for the count of listed machines.
func TestNamesCountWhileGathering(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addNamed(threeNames...)
		w.startAll()
		w.until("all are members", 5*time.Second, formed(w.all...))
		w.stopAll()
		w.startAll()
		time.Sleep(10 * time.Second)
		d := w.all[0].driver
		d.SetGathering(true)
		w.until("all machines count", 10*time.Second, func() bool { return d.Status().Gathered == 3 })
	})
}

// All machines come back elsewhere. DNS has their old addresses at first.
func TestNamesMove(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addNamed(threeNames...)
		w.startAll()
		w.until("all are members", 5*time.Second, formed(w.all...))
		w.stopAll()
		for i, n := range w.all {
			n.move(fmt.Sprint("10.0.7.", i+1)).start()
		}
		time.Sleep(10 * time.Second)
		w.dns.set("n1=10.0.7.1", "n2=10.0.7.2", "n3=10.0.7.3")
		w.until("all nodes are reachable", 3*time.Second, w.allReachable)
	})
}

// After a power cut nobody waits for DNS.
func TestNamesWithoutDNS(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addNamed(threeNames...)
		w.startAll()
		w.until("all are members", 5*time.Second, formed(w.all...))
		w.stopAll()
		w.dns.dropQueries()
		w.startAll()
		w.until("all run", 10*time.Millisecond, formed(w.all...))
		w.until("all nodes are reachable", time.Second, w.allReachable)
	})
}

// A machine that lost its disk comes back elsewhere, and takes its own vote again.
func TestNamedMachineLosesItsDisk(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addNamed(threeNames...)
		c := w.enableRaft()
		w.startAll()
		w.until("all are members", 5*time.Second, formed(w.all...))
		time.Sleep(time.Minute)
		records := slices.Clone(threeNames)
		for i, n := range w.all {
			to := fmt.Sprint("10.0.7.", i+1)
			records[i] = n.own.Name + "=" + to
			c.wiped(n).move(to)
			w.dns.set(records...)
			n.start()
			t.Log(w.until(n.own.Name+" votes again", 10*time.Second, c.votes(w.all...)), c.stepLog())
		}
	})
}

// If a name does not resolve to its machine, the problem reports what was found there and how to fix it.
func TestNameProblems(t *testing.T) {
	for _, tt := range []struct {
		name, third string // what the node at 10.0.0.3 is called; it does not run if empty
		n3          []string
		code, text  string
	}{
		{"nowhere", "", nil, "name-unknown", "no such host"},
		{"loopback", "", []string{"n3=127.0.1.1"}, "name-loopback", "n3 resolves to 127.0.1.1"},
		{"switched off", "", []string{"n3=10.0.0.3"}, "seed-silent", "n3 (10.0.0.3:4780)"},
		{"another machine", "", []string{"n3=10.0.0.2"}, "name-elsewhere", "another machine, n2 (10.0.0.2)"},
		{"several machines", "", []string{"n3=10.0.0.1", "n3=10.0.0.2"}, "name-balancer", "dns:n3"},
		{"a balancer", "", []string{"n3=10.0.0.100"}, "name-balancer", "n2 (10.0.0.2) through 10.0.0.100"},
		{"another host name", "3f2a", []string{"n3=10.0.0.3"}, "name-unclaimed", "named 3f2a (10.0.0.3)"},
		{"a slip in the list", "n8", nil, "name-unknown", `correct the name in "join"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, w *fleet) {
				w.addNamed(slices.Concat(threeNames[:2], tt.n3)...)
				w.nodes[addr("10.0.0.100:4781")] = w.all[1]
				if tt.third == "" {
					w.all = w.all[:2]
				} else { // the cluster forms with it as a spare, and the problem stays
					w.all[2].own.Name, w.all[2].own.ClaimedName = tt.third, ""
				}
				w.startAll()
				time.Sleep(time.Minute)
				for _, n := range w.all {
					if !n.hasProblem(tt.code, tt.text) {
						t.Errorf("%s has no %s with %q\n%s", n.own.Name, tt.code, tt.text, w)
					}
				}
			})
		})
	}
}

// A clone of n1 and one other machine form nothing, though the clone is heard before DNS has answered.
func TestCloneWaitsForDNS(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.dns.set(threeNames...)
		clone, n2 := w.add(9, 2, "n1", "n2", "n3"), w.add(2, 2, "n1", "n2", "n3")
		clone.own.Name, clone.own.ClaimedName = "n1", "n1:4780"
		for _, n := range w.all {
			n.search.Resolve = func(ctx context.Context, host string) ([]netip.Addr, error) {
				if host == "n1" {
					time.Sleep(1500 * time.Millisecond)
				}
				return w.dns.resolve(ctx, host)
			}
			n.gossip = &fleetGossip{w: w, self: n}
			n.gossip.(*fleetGossip).linked.Store(true)
		}
		w.startAll()
		time.Sleep(time.Minute)
		if clone.driver.State().Attempt+n2.driver.State().Attempt > 0 || !n2.hasProblem("name-outdated", "n1 (10.0.0.9)") {
			t.Error(w)
		}
	})
}

// addPool adds n machines that discover each other through dns:app.
func (w *fleet) addPool(n, voters int) {
	var records []string
	for i := range n {
		records = append(records, fmt.Sprint("app=10.0.0.", i+1))
		w.add(i+1, voters, "dns:app")
	}
	w.dns.set(records...)
}

func TestOpenList(t *testing.T) {
	t.Run("five form one cluster of three", func(t *testing.T) {
		virtual(t, func(t *testing.T, w *fleet) {
			w.addPool(5, 3)
			w.startAll()
			w.until("all know one cluster", 5*time.Second, func() bool {
				cluster := w.all[0].driver.State().Cluster()
				return cluster != rules.Hash{} && !slices.ContainsFunc(w.all, func(n *vnode) bool { return n.driver.State().Cluster() != cluster })
			})
			w.assertOneCluster()
		})
	})
	t.Run("six form nothing", func(t *testing.T) {
		virtual(t, func(t *testing.T, w *fleet) {
			w.addPool(6, 3)
			w.startAll()
			time.Sleep(time.Minute)
			for _, n := range w.all {
				if n.driver.State().Attempt > 0 || !n.hasProblem("nodes-many", "start 3 of them") {
					t.Fatal(w)
				}
			}
		})
	})
	t.Run("one voter waits until Discover works", func(t *testing.T) {
		virtual(t, func(t *testing.T, w *fleet) {
			var fixed atomic.Bool
			var calls atomic.Int32
			n := w.add(1, 1, "dns:app")
			n.search.Pools, n.search.Discover = nil, func(context.Context) ([]string, error) {
				calls.Add(1)
				if !fixed.Load() {
					return nil, errors.New("no credentials")
				}
				return []string{"10.0.0.1"}, nil
			}
			var discovered atomic.Int32
			n.search.Discovered = func(addrs []netip.AddrPort) { discovered.Store(int32(len(addrs))) }
			n.start()
			time.Sleep(5 * time.Minute)
			if n.driver.State().Attempt > 0 || !n.hasProblem("discover", "no credentials") || calls.Load() > 60 {
				t.Fatalf("after %d calls:\n%s", calls.Load(), w)
			}
			fixed.Store(true)
			w.until("it is a member", time.Minute, formed(n))
			if discovered.Load() != 1 {
				t.Errorf("Discovered got %d addresses", discovered.Load())
			}
		})
	})
}

// A node that left on shutdown rejoins automatically; one that an operator removed does not.
func TestPartEndsWithTheProcess(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		c := startThree(w)
		n := w.all[1]
		part := func() {
			if err := n.driver.Part(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.until("it has left", 20*time.Second, c.votes(w.all[0], w.all[2]))
			n.stop()
			n.start()
		}
		part()
		w.until("it votes again", 20*time.Second, c.votes(w.all...))
		if err := n.driver.Leave(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		part()
		time.Sleep(time.Minute)
		if !n.driver.State().Left {
			t.Errorf("the node rejoined after an operator removed it\n%s", w)
		}
	})
}

// A name server that is down costs five seconds for each of six search domains.
func TestSlowResolver(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		w.addNamed(threeNames...)
		for _, n := range w.all {
			n.search.Resolve = func(ctx context.Context, host string) ([]netip.Addr, error) {
				select {
				case <-time.After(30 * time.Second):
					return w.dns.resolve(ctx, host)
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
		}
		w.startAll()
		w.until("all are members", time.Minute, formed(w.all...))
	})
}
