// Package served sends a node's etcd calls to the etcd members of other nodes, over a [clientslot.Uplink]. A node whose
// calls go to other nodes in this way is called "served".
//
// A node is served in two cases. In the first case, the node runs no etcd member, and the raft leader's node has told
// it that the cluster has enough members. The node then stays served until it has a working member of its own. In the
// second case, the node's own member is cut off, lags, or has a full disk. The node is served while that fault lasts.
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

// A Runner has the node's own member, and decides between that one and a remote connection.
type Runner interface {
	Current() (*embed.Member, <-chan struct{})
	Ready() <-chan struct{}
	IsProxying() bool
	SetRemote(*clientslot.Uplink, fallback.Cause)
}

// A Socket is etcd.sock, while no member has it.
type Socket interface {
	Open()
	Yield()
	Reclaim()
}

// Served is the part of a node that lets the members of other nodes serve it, and that lets its own
// member serve other nodes.
type Served struct {
	*env.Env
	Node
	Runner    Runner
	Socket    Socket
	Router    *clientslot.Slot
	SawVoters *atomic.Bool // set once other nodes serve this one, and it has seen all voters running

	route *route // of the node's present start
}

// Connect returns the route of a node that starts, or restarts. Call it before Run.
func (s *Served) Connect(asker *bootstrap.Asker) env.Route {
	limiter := newHandshakeLimiter(asker)
	r := &route{self: s.ID(), client: limiter, list: s.KnownMembers, log: s.Log}
	s.route = r
	return env.Route{Ask: limiter.queryUnlimited, NextLeader: r.awaitNewLeader, Facts: r.status}
}

const (
	// admissionTimeout is how long a node waits to be admitted as a member before other nodes serve it.
	// Admission can take long, for example while copying the data would stop all writes.
	admissionTimeout = 15 * time.Second
	// drainTimeout is how long running calls may go on over a remote connection that is no longer needed.
	drainTimeout = 5 * time.Second
)

// Serve lets another node use the member of this one, on a connection that the cluster RPC
// has accepted.
func (s *Served) Serve(c net.Conn) {
	if m := s.Member(); m != nil {
		m.ServeGuest(c, func(full bool) error { return bootstrap.Greet(c, m.Status().ClusterID, full) })
	}
}

// Run makes the members of other nodes serve this process whenever its own member does not.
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

// switchUplink makes the remote connection next serve this process, where old has done so. Either may be nil. cause says
// why the node's own member does not serve.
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
			wait.Sleep(ctx, drainTimeout) // give running calls time to finish
			old.Close()
		})
	}
}

// leaderReachable reports whether the leader's node has answered in the driver's last round.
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

// openRemote returns a remote connection if a member would serve this node, and otherwise nil.
func (r *route) openRemote(ctx context.Context) *clientslot.Uplink {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := r.connectAny(ctx)
	if err != nil {
		return nil
	}
	r.setSpare(c) // for the remote connection's first Dial
	up, err := clientslot.NewUplink(r)
	if err != nil {
		r.log.Warn("use the members of other nodes", "err", err)
	}
	r.up.Store(up)
	return up
}
