// Package proxy forwards a node's etcd requests to the members of other nodes, over a [router.Remote]. Such a node
// is a proxy node; the public API calls it "served".
//
// A node without a member proxies once the leader has reported that the cluster has enough members, and until it has a
// working member of its own. A node with a member proxies while that member is partitioned, lags or has a full disk.
package proxy

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/fallback"
)

// Node is what Proxy needs of the core.
type Node interface {
	Member() *embed.Member
	Leaderless() time.Duration
	RevokeInherited(context.Context)
	Go(func())
}

// A Runner owns the local member, and routes requests to it or to a remote connection.
type Runner interface {
	Current() (*embed.Member, <-chan struct{})
	Ready() <-chan struct{}
	IsProxying() bool
	SetRemote(*router.Remote, fallback.Cause)
}

// A Socket is etcd.sock while no member owns it.
type Socket interface {
	Open()
	Release()
	Reclaim()
}

// Proxy implements both ends of proxying: it forwards this node's requests, and accepts those of other nodes.
type Proxy struct {
	*env.Env
	Node
	Runner    Runner
	Socket    Socket
	Router    *router.Router
	SawVoters *atomic.Bool // set once this node proxies, and has seen all voters running

	route *route // replaced at each restart
}

// Connect returns the route of a node that starts, or restarts. Call it before Run.
func (p *Proxy) Connect(client *rpc.Client) env.Route {
	limiter := newHandshakeLimiter(client)
	r := &route{self: p.ID(), client: limiter, list: p.KnownMembers, log: p.Log}
	p.route = r
	return env.Route{Probe: limiter.queryUnlimited, NextLeader: r.awaitNewLeader, OtherLeader: r.findOtherLeader, Facts: r.status}
}

const (
	// admissionTimeout is how long a node waits to become a member before it proxies. Admission can take long, for
	// example while sending a raft snapshot would block all writes.
	admissionTimeout = 15 * time.Second
	// drainTimeout is how long in-flight requests may continue on a remote connection that is no longer needed.
	drainTimeout = 5 * time.Second
)

// Serve hands a proxy node's connection, accepted by the cluster RPC, to the local member.
func (p *Proxy) Serve(c net.Conn) {
	if m := p.Member(); m != nil {
		m.ServeProxy(c, func(full bool) error { return rpc.Greet(c, m.Status().ClusterID, full) })
	}
}

// Run forwards this process's requests to remote members whenever the local member cannot serve them.
func (p *Proxy) Run(ctx context.Context) {
	if p.Cluster() == nil {
		return
	}
	p.route.onClusterChange = p.Router.Forget
	unsubscribe := p.Router.OnOtherData(p.reportOtherData)
	defer unsubscribe()
	ticker := time.NewTicker(env.ProxyCheckInterval)
	defer ticker.Stop()
	loop := proxyLoop{Proxy: p, fallback: fallbackState{route: p.route}}
	for ctx.Err() == nil {
		m, memberChanged := p.Runner.Current()
		driverChanged := p.Cluster().Driver.Changed()
		ready := p.Runner.Ready()
		recheck := loop.step(ctx, m, ready, p.Cluster().Driver.Status())
		if wait.Closed(ready) {
			ready = nil
		}
		select {
		case <-ctx.Done():
		case <-ready:
		case <-memberChanged:
		case <-driverChanged:
		case <-recheck:
		case <-ticker.C:
		}
	}
	loop.stop()
}

func (p *Proxy) reportOtherData() {
	const text = "the cluster was recreated or rolled back: this node lost its locks, and fencing tokens may restart"
	p.Log.Warn(text)
	p.Events.Add(events.Event{Type: "other_data", Text: text})
}

// A proxyLoop is the state that Run keeps between iterations.
type proxyLoop struct {
	*Proxy
	fallback fallbackState
	remote   *router.Remote // nil unless the node proxies

	joiningSince time.Time // zero unless the node is waiting for admission
	lastRound    time.Time // the latest driver round that step has seen
	lastRefresh  time.Time // when a client last requested a new member list
}

// step routes requests to the local member m, which may be nil, or to a remote connection. The returned channel, if
// any, fires when m may turn out to be slow before the next tick.
func (l *proxyLoop) step(ctx context.Context, m *embed.Member, ready <-chan struct{}, d bootstrap.DriverStatus) <-chan time.Time {
	l.trackAdmission(m, d)
	l.checkVoters(ctx, d)
	l.route.setPinned(m != nil && wait.Closed(ready))

	next := l.remote
	var recheck <-chan time.Time
	switch {
	case m == nil:
		l.fallback = fallbackState{route: l.route}
		next = l.remoteWithoutMember(ctx, d)
	case wait.Closed(ready):
		next, recheck = l.remoteWithMember(ctx, m)
	}
	l.switchRemote(ctx, l.remote, next, l.fallback.Cause())
	l.remote = next

	if l.remote != nil {
		l.checkRemote(d)
		if m == nil {
			l.Socket.Open()
		}
	} else if m != nil {
		l.route.reset(m.Status().ClusterID)
	}
	l.lastRound = d.ProbedAt
	return recheck
}

func (l *proxyLoop) trackAdmission(m *embed.Member, d bootstrap.DriverStatus) {
	joining := d.Plan == rules.Join || d.Plan == rules.Enter // an admitted member may fail to start
	if !joining || m != nil {
		l.joiningSince = time.Time{}
	} else if l.joiningSince.IsZero() {
		l.joiningSince = time.Now()
	}
}

// checkVoters sets SawVoters once it is certain that this node is not a voter that has lost its disk.
func (l *proxyLoop) checkVoters(ctx context.Context, d bootstrap.DriverStatus) {
	if l.SawVoters.Load() || d.Plan != rules.Join || !l.Runner.IsProxying() {
		return
	}
	if !votersCaughtUp(d.List, l.Config().Voters) {
		return
	}
	if l.Config().Client || l.route.votersHealthy(ctx, d.List) { // a client was never a voter
		l.SawVoters.Store(true)
	}
}

// remoteWithoutMember returns the remote connection that a node without a member should use, or nil.
func (l *proxyLoop) remoteWithoutMember(ctx context.Context, d bootstrap.DriverStatus) *router.Remote {
	admissionOverdue := !l.joiningSince.IsZero() && time.Since(l.joiningSince) >= admissionTimeout
	switch {
	case l.remote == nil && (d.MayProxy || admissionOverdue):
		return l.route.openRemote(ctx)
	case d.State.Left && !l.Config().Client: // a former member may have become a client
		return nil
	}
	return l.remote
}

// remoteWithMember returns the remote connection to use instead of the ready member m, or nil.
func (l *proxyLoop) remoteWithMember(ctx context.Context, m *embed.Member) (next *router.Remote, recheck <-chan time.Time) {
	switch {
	case l.remote == nil:
		symptoms := l.fallback.observe(m, l.Leaderless())
		next = l.fallback.maybeFallBack(ctx, m, symptoms)
		if delay := symptoms.UntilSlow(); delay > 0 {
			recheck = time.After(delay)
		}
		return next, recheck
	case l.fallback.Cause() == fallback.None: // m is new: keep proxying until it serves etcd.sock
		if wait.Closed(m.Ready()) {
			return nil, nil
		}
	case l.fallback.shouldSwitchBack(ctx, m, l.fallback.observe(m, l.Leaderless()), l.remote):
		return nil, nil
	}
	return l.remote, nil
}

// checkRemote reacts to failures that the remote connection cannot detect or repair itself.
func (l *proxyLoop) checkRemote(d bootstrap.DriverStatus) {
	if !d.ProbedAt.Equal(l.lastRound) && !leaderReachable(d) {
		l.remote.SuspectWritePath() // a node that never writes would not notice it otherwise
	}
	if l.Config().Client && l.route.isDisconnected() && time.Since(l.lastRefresh) >= queryTimeout {
		l.lastRefresh = time.Now()
		l.Cluster().Driver.PollNow() // the member list may be stale, and the next round may be ten seconds away
	}
}

func (l *proxyLoop) stop() {
	l.Socket.Release()
	if l.remote != nil {
		l.Runner.SetRemote(nil, fallback.None) // do this first, so that no watch is resumed on the closed connection
		l.remote.Close()
	}
}

// switchRemote replaces old with next. Either may be nil. cause is why the local member is not used.
func (p *Proxy) switchRemote(ctx context.Context, old, next *router.Remote, cause fallback.Cause) {
	p.Runner.SetRemote(next, cause)
	switch {
	case old == nil && next != nil:
		next.Refresh()
		p.Events.Add(events.Event{Type: "served", Text: "this node forwards requests to the members of other nodes"})
		p.Go(func() { p.RevokeInherited(ctx) })
	case old != nil && next == nil:
		if m := p.Member(); m == nil {
			p.Socket.Release()
			p.Socket.Reclaim()
		}
		p.Go(func() {
			wait.Sleep(ctx, drainTimeout)
			old.Close()
		})
	}
}

// leaderReachable reports whether the leader's node has responded in the driver's last round.
func leaderReachable(d bootstrap.DriverStatus) bool {
	i := slices.IndexFunc(d.List, func(e rules.ListEntry) bool { return e.ID == d.Leader })
	return i >= 0 && slices.ContainsFunc(d.Nodes, func(x bootstrap.NodeStatus) bool { return x.ID == d.List[i].Node && x.Responds })
}

// votersCaughtUp reports whether the list has at least want voters, and the leader's node reports all of
// them as up to date. If so, no voter is missing, so this node cannot be a voter that came back
// with an empty disk.
func votersCaughtUp(list []rules.ListEntry, want int) bool {
	voters := 0
	for _, e := range list {
		switch {
		case e.Learner:
		case !e.UpToDate:
			return false
		default:
			voters++
		}
	}
	return voters >= want
}

// openRemote returns a new remote connection, or nil if no member is available.
func (r *route) openRemote(ctx context.Context) *router.Remote {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := r.connectAny(ctx)
	if err != nil {
		return nil
	}
	r.setSpare(c) // for the remote connection's first Dial
	up, err := router.NewRemote(r)
	if err != nil {
		r.log.Warn("use the members of other nodes", "err", err)
	}
	r.up.Store(up)
	return up
}
