package bootstrap_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
)

// fleet runs drivers on a fake network and fake disks, in virtual time. A member is only a flag.
type fleet struct {
	t     *testing.T
	mu    sync.Mutex
	nodes map[netip.AddrPort]*vnode // by RPC address
	all   []*vnode
	dns   zone
	fault func(from, to *vnode) linkFault // nil = none
	live  map[rules.Hash]map[string]bool  // IDs of all nodes that ever started, by roster
}

type linkFault int

const (
	connected linkFault = iota
	refused             // a closed port
	dropped             // a dead address
)

// vnode is one machine: its disk and, while it runs, its driver.
type vnode struct {
	bootstrap.StubMember

	w         *fleet
	own       rules.Own
	seeds     []netip.AddrPort
	search    bootstrap.Search
	driver    *bootstrap.Driver
	blackHole bool                                                                        // drop packets while down
	boot      string                                                                      // of the next process; empty = any
	gossip    bootstrap.Finder                                                            // nil = none
	prober    func(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error) // nil = the fleet's network

	mu       sync.Mutex
	state    rules.State // on disk
	saves    int
	crash    func(save int, s rules.State) crash // nil = none
	crashed  bool
	startErr error // returned by Member.Start
	starts   int
	dir      rules.Data
	roster   *rules.Roster // of the member in the directory
	ready    chan struct{} // not nil while the member runs
	events   []string
	raft     *raftMember // nil for a member whose cluster cannot change
}

// host is the member that the driver runs.
func (n *vnode) host() bootstrap.Member {
	if n.raft != nil {
		return n.raft
	}
	return n
}

type crash int

const (
	survives crash = iota
	before         // the state is lost
	after          // the state is on disk, and nothing else happened
)

var errCrashed = errors.New("crashed")

func newFleet(t *testing.T) *fleet {
	return &fleet{t: t, nodes: map[netip.AddrPort]*vnode{}, live: map[rules.Hash]map[string]bool{}}
}

// add makes machine i of a join list, on 10.0.0.i.
func (w *fleet) add(i int, voters int, join ...string) *vnode {
	w.t.Helper()
	list, err := bootstrap.ParseJoin(join, bootstrap.BasePort)
	if err != nil {
		w.t.Fatal(err)
	}
	n := &vnode{w: w, seeds: list.Addrs, own: rules.Own{Cluster: "acme", Voters: voters, Name: fmt.Sprint("n", i), Version: "0.0.1"}}
	if len(join) > 0 {
		n.own.Join, n.own.ClaimedName = list.Texts(), list.Is(bootstrap.BasePort, n.own.Name)
	}
	n.search = bootstrap.Search{Names: list.Names, Pools: list.Pools, Resolve: w.dns.resolve}
	n.wipe()
	at := netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
	n.own.Advertise = rules.Founder{
		ID:      n.state.ID,
		Gossip:  netip.AddrPortFrom(at, 4780),
		RPC:     netip.AddrPortFrom(at, 4781),
		PeerURL: fmt.Sprintf("https://%v:4782", at),
	}
	w.register(n)
	return n
}

func (w *fleet) register(n *vnode) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[n.own.Advertise.RPC] = n
	w.all = append(w.all, n)
	w.t.Cleanup(n.stop)
}

// addAll makes n machines that have all of them as join list.
func (w *fleet) addAll(n int) []*vnode {
	var join []string
	for i := range n {
		join = append(join, fmt.Sprintf("10.0.0.%d", i+1))
	}
	for i := range n {
		w.add(i+1, n, join...)
	}
	return w.all
}

// wipe erases the disk, which gives the machine a new node ID.
func (n *vnode) wipe() {
	n.state = rules.NewState()
	n.own.Advertise.ID = n.state.ID
	n.dir = rules.DataNone
	n.roster = nil
	n.saves = 0
	n.crashed = false
}

func (n *vnode) start() *vnode {
	n.w.t.Helper()
	n.crashed = false
	d, err := bootstrap.StartDriver(bootstrap.DriverConfig{
		State:  n.state,
		Boot:   n.boot,
		Save:   n.save,
		Own:    n.own,
		Seeds:  n.seeds,
		Search: n.search,
		Member: n.host(),
		Probe:  n.probe,
		Gossip: n.gossip,
		Notify: func(e bootstrap.DriverEvent) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.events = append(n.events, e.Type)
		},
	})
	if err != nil {
		if !errors.Is(err, errCrashed) {
			n.w.t.Fatal(err)
		}
		return n
	}
	n.w.mu.Lock()
	n.driver = d
	n.w.mu.Unlock()
	return n
}

// stop simulates a process exit.
func (n *vnode) stop() {
	n.w.mu.Lock()
	d := n.driver
	n.driver = nil
	n.w.mu.Unlock()
	if d != nil {
		d.Close()
	}
	n.mu.Lock()
	n.ready = nil
	n.mu.Unlock()
	if n.raft != nil {
		n.raft.markStopped()
	}
}

func (n *vnode) save(s rules.State) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.crashed {
		return errCrashed
	}
	n.saves++
	how := survives
	if n.crash != nil {
		how = n.crash(n.saves, s)
	}
	if how != before {
		n.state = s
	}
	if how != survives {
		n.crashed = true
		return errCrashed
	}
	return nil
}

// probe simulates an RPC with 1ms of latency each way and a JSON-encoded response.
func (n *vnode) probe(ctx context.Context, addr netip.AddrPort, from rpc.Caller) (rules.PeerStatus, error) {
	if n.prober != nil {
		return n.prober(ctx, addr, from)
	}
	w := n.w
	time.Sleep(time.Millisecond)
	w.mu.Lock()
	to := w.nodes[addr]
	var d *bootstrap.Driver
	how := dropped
	if to != nil {
		d = to.driver
		if d != nil {
			how = connected
		} else if !to.blackHole {
			how = refused
		}
		if w.fault != nil && how == connected {
			how = w.fault(n, to)
		}
	}
	w.mu.Unlock()
	if how == connected && to.dead() {
		how = refused
	}
	switch how {
	case refused:
		return rules.PeerStatus{}, fmt.Errorf("ask %v: %w: connection refused", addr, rpc.ErrUnreachable)
	case dropped:
		<-ctx.Done()
		return rules.PeerStatus{}, fmt.Errorf("ask %v: %w: %w", addr, rpc.ErrUnreachable, ctx.Err())
	}
	d.OnProbe(from)
	b, err := json.Marshal(d.PeerStatus())
	if err != nil {
		return rules.PeerStatus{}, err
	}
	time.Sleep(time.Millisecond)
	return rules.ParsePeerStatus(b)
}

func (n *vnode) dead() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.crashed
}

func (n *vnode) member() rules.Hash { return n.driver.State().MemberOf() }

// until polls ok in virtual time and returns the elapsed time.
func (w *fleet) until(what string, d time.Duration, ok func() bool) time.Duration {
	w.t.Helper()
	start := time.Now()
	for !ok() {
		if time.Since(start) > d {
			w.t.Errorf("%s: not within %v\n%s", what, d, w)
			w.t.FailNow()
		}
		time.Sleep(max(time.Millisecond, time.Since(start)/100))
		synctest.Wait()
	}
	return time.Since(start)
}

// formed reports whether these are members of one cluster.
func formed(nodes ...*vnode) func() bool {
	return func() bool {
		for _, n := range nodes {
			if n.driver == nil || n.member() == (rules.Hash{}) || n.member() != nodes[0].member() || !n.isRunning() {
				return false
			}
		}
		return true
	}
}

// assertOneCluster checks the bootstrap invariant: at most one roster ever had a quorum.
func (w *fleet) assertOneCluster() {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	clusters := 0
	for _, ids := range w.live {
		if len(ids) >= rules.Quorum(w.all[0].own.Voters) {
			clusters++
		}
	}
	if clusters > 1 {
		w.t.Errorf("%d clusters: %v", clusters, w.live)
	}
}

func (w *fleet) String() string {
	var b strings.Builder
	for _, n := range w.all {
		if n.driver == nil {
			fmt.Fprintf(&b, "%s down\n", n.own.Name)
			continue
		}
		s := n.driver.Status()
		fmt.Fprintf(&b, "%s %s %s %s plan %s pledge %s aborted %d events %v\n", n.own.Name, n.own.Advertise.ID, s.Phase,
			n.own.Advertise.RPC, s.Plan, s.State.Pledged().Short(), len(s.State.Aborted), n.events)
		for _, p := range s.Problems {
			fmt.Fprintf(&b, "   %s: %s\n", p.Code, p)
		}
	}
	return b.String()
}

func (n *vnode) hasProblem(code, text string) bool {
	for _, p := range n.driver.Status().Problems {
		if p.Code == code && strings.Contains(p.String(), text) {
			return true
		}
	}
	return false
}
