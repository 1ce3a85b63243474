// Package served forwards a node's etcd requests to the members of other nodes, over a [clientslot.Uplink]. Such a node
// is a proxy node; the public API calls it "served".
//
// A node without a member proxies once the leader has reported that the cluster has enough members, and until it has a
// working member of its own. A node with a member proxies while that member is partitioned, lags or has a full disk.
package served

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/fallback"
)

// Node is what Served needs of the core.
type Node interface {
	Member() *embed.Member
	Leaderless() time.Duration
	RevokeInherited(context.Context)
	Go(func())
}

// A Runner owns the local member, and routes requests to it or to an uplink.
type Runner interface {
	Current() (*embed.Member, <-chan struct{})
	Ready() <-chan struct{}
	IsProxying() bool
	SetRemote(*clientslot.Uplink, fallback.Cause)
}

// A Socket is etcd.sock while no member owns it.
type Socket interface {
	Open()
	Yield()
	Reclaim()
}

// Served implements both ends of proxying: it forwards this node's requests, and accepts those of other nodes.
type Served struct {
	*env.Env
	Node
	Runner    Runner
	Socket    Socket
	Router    *clientslot.Slot
	SawVoters *atomic.Bool // set once this node proxies, and has seen all voters running

	route *route // replaced at each restart
}

// Connect returns the route of a node that starts, or restarts. Call it before Run.
func (s *Served) Connect(asker *bootstrap.Asker) env.Route {
	limiter := newHandshakeLimiter(asker)
	r := &route{self: s.ID(), client: limiter, list: s.KnownMembers, log: s.Log}
	s.route = r
	return env.Route{Ask: limiter.queryUnlimited, NextLeader: r.awaitNewLeader, Facts: r.status}
}

const (
	// admissionTimeout is how long a node waits to become a member before it proxies. Admission can take long, for
	// example while sending a raft snapshot would block all writes.
	admissionTimeout = 15 * time.Second
	// drainTimeout is how long in-flight requests may continue on an uplink that is no longer needed.
	drainTimeout = 5 * time.Second
)

// Serve hands a proxy node's connection, accepted by the cluster RPC, to the local member.
func (s *Served) Serve(c net.Conn) {
	if m := s.Member(); m != nil {
		m.ServeGuest(c, func(full bool) error { return bootstrap.Greet(c, m.Status().ClusterID, full) })
	}
}

// Run forwards this process's requests to remote members whenever the local member cannot serve them.
func (s *Served) Run(ctx context.Context) {
	if s.Cluster() == nil {
		return
	}
	w := s.route
	w.onClusterChange = s.Router.Forget
	defer s.Router.OnOtherData(func() {
		const text = "the cluster was recreated or rolled back: this node lost its locks, and fencing tokens may restart"
		s.Log.Warn(text)
		s.Events.Add(events.Event{Type: "other_data", Text: text})
	})()
	t := time.NewTicker(env.ProxyCheckInterval)
	defer t.Stop()
	var up *clientslot.Uplink
	var waits time.Time // since when this node has waited to be admitted
	var hurried, asked time.Time
	for in := (fallbackState{route: w}); ctx.Err() == nil; {
		m, exchanged := s.Runner.Current()
		rounds := s.Cluster().Driver.Changed()
		ready := s.Runner.Ready()
		d := s.Cluster().Driver.Status()
		if d.Plan != bootstrap.Join || m != nil {
			waits = time.Time{}
		} else if waits.IsZero() {
			waits = time.Now()
		}
		if !s.SawVoters.Load() && d.Plan == bootstrap.Join && s.Runner.IsProxying() && votersCaughtUp(d.List, s.Config().Voters) &&
			(s.Config().Client || w.votersHealthy(ctx, d.List)) { // a client cannot be a voter that has lost its disk
			s.SawVoters.Store(true)
		}
		w.setPinned(m != nil && wait.Closed(ready))
		next := up
		var due <-chan time.Time // the member may turn out slow before the next tick
		switch {
		case m == nil:
			in = fallbackState{route: w}
			if up == nil && (d.Guest || (!waits.IsZero() && time.Since(waits) >= admissionTimeout)) {
				next = w.openRemote(ctx)
			} else if d.State.Left {
				next = nil
			}
		case !wait.Closed(ready):
		case up == nil:
			signs := in.observe(m, s.Leaderless())
			next = in.maybeFallBack(ctx, m, signs)
			if signs.UntilSlow() > 0 {
				due = time.After(signs.UntilSlow())
			}
		case in.Cause() == fallback.None && !wait.Closed(m.Ready()): // m.Ready means that a new member serves etcd.sock
		case in.Cause() == fallback.None || in.shouldSwitchBack(ctx, m, in.observe(m, s.Leaderless()), up):
			next = nil
		}
		s.switchUplink(ctx, up, next, in.Cause())
		up = next
		if up == nil && m != nil {
			w.reset(m.Status().ClusterID)
		}
		if up != nil && !d.Asked.Equal(asked) && !leaderReachable(d) {
			up.DoubtWay() // a node that never writes would not notice it otherwise
		}
		asked = d.Asked
		if s.Config().Client && up != nil && w.isDisconnected() && time.Since(hurried) >= queryTimeout {
			hurried = time.Now()
			s.Cluster().Driver.Hurry() // the member list may be stale, and the next round may be ten seconds away
		}
		if up != nil && m == nil {
			s.Socket.Open()
		}
		if wait.Closed(ready) {
			ready = nil
		}
		select {
		case <-ctx.Done():
		case <-ready:
		case <-exchanged:
		case <-rounds:
		case <-due:
		case <-t.C:
		}
	}
	s.Socket.Yield()
	if up != nil {
		s.Runner.SetRemote(nil, fallback.None) // do this first, so that no watch is resumed on the closed connection
		up.Close()
	}
}

// switchUplink replaces old with next. Either may be nil. cause is why the local member is not used.
func (s *Served) switchUplink(ctx context.Context, old, next *clientslot.Uplink, cause fallback.Cause) {
	s.Runner.SetRemote(next, cause)
	switch {
	case old == nil && next != nil:
		next.Refresh()
		s.Events.Add(events.Event{Type: "served", Text: "this node forwards requests to the members of other nodes"})
		s.Go(func() { s.RevokeInherited(ctx) })
	case old != nil && next == nil:
		if m := s.Member(); m == nil {
			s.Socket.Yield()
			s.Socket.Reclaim()
		}
		s.Go(func() {
			wait.Sleep(ctx, drainTimeout)
			old.Close()
		})
	}
}

// leaderReachable reports whether the leader's node has responded in the driver's last round.
func leaderReachable(d bootstrap.DriverStatus) bool {
	i := slices.IndexFunc(d.List, func(e bootstrap.ListEntry) bool { return e.ID == d.Leader })
	return i >= 0 && slices.ContainsFunc(d.Nodes, func(x bootstrap.NodeStatus) bool { return x.ID == d.List[i].Node && x.RPC })
}

// votersCaughtUp reports whether the list has at least want voters, and the leader's node reports all of
// them as up to date. If so, no voter is missing, so this node cannot be a voter that came back
// with an empty disk.
func votersCaughtUp(list []bootstrap.ListEntry, want int) bool {
	voters := 0
	for _, e := range list {
		switch {
		case e.Learner:
		case !e.Near:
			return false
		default:
			voters++
		}
	}
	return voters >= want
}

// openRemote returns a new uplink, or nil if no member is available.
func (r *route) openRemote(ctx context.Context) *clientslot.Uplink {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := r.connectAny(ctx)
	if err != nil {
		return nil
	}
	r.setSpare(c) // for the uplink's first Dial
	up, err := clientslot.NewUplink(r)
	if err != nil {
		r.log.Warn("use the members of other nodes", "err", err)
	}
	r.up.Store(up)
	return up
}
