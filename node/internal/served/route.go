package served

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
)

// A route connects this node's calls to the members of other nodes. It is a [clientslot.Members].
type route struct {
	self            string // this node's ID
	client          rpcClient
	list            func() []env.MemberAddr // the members of the cluster
	log             *slog.Logger
	onClusterChange func() // is called before this node uses another cluster; may be nil

	up atomic.Pointer[clientslot.Uplink] // the newest one; it may be closed

	rechecking atomic.Bool    // a search for the leader is running
	recheck    recheckBackoff // the backoff of that search; only the running search uses it

	mu             sync.Mutex
	readConn       *memberConn                  // for reads and watches
	writeConn      *memberConn                  // for writes
	spare          *bootstrap.EtcdConn          // a connection to a member that has just answered; the next Dial takes it
	leaderHint     netip.AddrPort               // where Look has found the next leader
	cluster        uint64                       // etcd's ID of the cluster that serves this node; 0 until a cluster has served it
	pinned         bool                         // this node has a member in that cluster, so it uses no other
	lastUpstream   netip.AddrPort               // the member that served most recently
	disconnectedAt time.Time                    // the time since which no member has served this node
	lastErr        error                        // why no member serves this node
	rejection      leaderRejection              // the leader's last refusal
	lastMembers    []env.MemberAddr             // the last known list of members
	avoidUntil     map[netip.AddrPort]time.Time // members that did not answer, and until when they go to the end of the order
	inflight       map[netip.AddrPort]*inflightQuery
	foreign        map[netip.AddrPort]time.Time // members of another cluster, and when each entry expires
}

// rpcClient is a [bootstrap.Asker].
type rpcClient interface {
	Ask(context.Context, netip.AddrPort, bootstrap.Caller) (bootstrap.Answer, error)
	Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*bootstrap.EtcdConn, error)
}

const (
	avoidTTL   = 10 * time.Second
	hedgeDelay = 30 * time.Millisecond // how long a member may be silent before the next one is tried too
	// acceptedHedgeDelay replaces hedgeDelay once a machine has accepted the connection. When a member dies, all its
	// served nodes reconnect at once. If each served node tried all members, the handshakes would take three times as
	// long.
	acceptedHedgeDelay = 750 * time.Millisecond
	// fullBackoff is the minimum pause after a member with too many served nodes has refused. Each try costs that member a
	// handshake.
	fullBackoff = time.Second
	// clusterSwitchDelay is how long this node must be unserved by its own cluster before it accepts a member
	// of another cluster. It is longer than an election.
	clusterSwitchDelay = 3 * time.Second
)

var errOtherCluster = errors.New("its member belongs to a different cluster from the one that served this node")

// memberConn is a connection to a member. Closing it also removes it from the route that uses it.
type memberConn struct {
	*bootstrap.EtcdConn
	route *route
}

func (c *memberConn) Close() error {
	c.route.mu.Lock()
	defer c.route.mu.Unlock()
	if c.route.readConn == c {
		c.route.readConn, c.route.disconnectedAt = nil, time.Now()
	}
	if c.route.writeConn == c {
		c.route.writeConn = nil
	}
	return c.EtcdConn.Close()
}

func (r *route) Dial(ctx context.Context) (net.Conn, error) {
	r.mu.Lock()
	c := r.spare
	r.spare = nil
	r.mu.Unlock()
	if c == nil {
		var err error
		if c, err = r.connectAny(ctx); err != nil {
			return nil, err
		}
	}
	r.mu.Lock()
	sameCluster := r.isSameCluster(c)
	r.mu.Unlock()
	if !sameCluster && r.onClusterChange != nil {
		r.onClusterChange()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isSameCluster(c) {
		r.log.Warn("no member of this node's cluster is reachable, so it uses another cluster of the same name", "at", c.To)
		if r.writeConn != nil { // otherwise this node would read in one cluster and write in the other
			r.writeConn.EtcdConn.Close()
		}
		r.writeConn, r.foreign = nil, nil
	}
	r.cluster = cmp.Or(c.Cluster, r.cluster)
	r.readConn = &memberConn{c, r}
	r.lastUpstream = c.To
	r.lastErr = nil
	r.log.Info("forwarding requests to another node", "at", c.To)
	return r.readConn, nil
}

// connectAny connects to a member that serves, or records why no member serves.
func (r *route) connectAny(ctx context.Context) (*bootstrap.EtcdConn, error) {
	r.mu.Lock()
	clusterLost := r.cluster != 0 && !r.disconnectedAt.IsZero() && time.Since(r.disconnectedAt) >= clusterSwitchDelay
	r.mu.Unlock()
	attemptCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	if clusterLost {
		// Time out early, so that there is time left to try the other cluster.
		defer time.AfterFunc(queryTimeout, cancel).Stop()
	}
	c, err := r.dialHedged(attemptCtx, r.rankedMembers(), false)
	if clusterLost && r.canSwitchCluster() && errors.Is(err, errOtherCluster) && !errors.Is(err, bootstrap.ErrFull) {
		c, err = r.dialHedged(ctx, r.rankedMembers(), true)
	}
	if err != nil {
		r.recordFailure(err)
	}
	if errors.Is(err, bootstrap.ErrFull) {
		wait.Sleep(ctx, fullBackoff+rand.N(fullBackoff))
	}
	return c, err
}

// connect makes one connection. It refuses a member of another cluster, unless anyCluster is set.
func (r *route) connect(ctx context.Context, at netip.AddrPort, anyCluster bool, accepted func()) (*bootstrap.EtcdConn, error) {
	c, err := r.client.Etcd(ctx, at, accepted)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.foreign, at)
	if anyCluster || r.isSameCluster(c) {
		return c, nil
	}
	c.Close()
	if r.foreign == nil {
		r.foreign = map[netip.AddrPort]time.Time{}
	}
	r.foreign[at] = time.Now().Add(avoidTTL)
	return nil, fmt.Errorf("use the node at %s: %w", at, errOtherCluster)
}

// isSameCluster reports whether c leads to the cluster that serves this node. The caller holds mu.
func (r *route) isSameCluster(c *bootstrap.EtcdConn) bool {
	return r.cluster == 0 || c.Cluster == 0 || c.Cluster == r.cluster
}

func (r *route) isForeign(at netip.AddrPort) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.foreign[at])
}

// setSpare stores c for the next Dial.
func (r *route) setSpare(c *bootstrap.EtcdConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spare != nil {
		r.spare.Close()
	}
	r.spare = c
}

func (r *route) Other(ctx context.Context) (net.Conn, error) {
	ctx = withProbe(ctx)
	r.mu.Lock()
	l := r.readConn
	r.mu.Unlock()
	others := slices.DeleteFunc(r.rankedMembers(), func(a netip.AddrPort) bool { return l != nil && a == l.To })
	attemptCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	c, err := r.dialHedged(attemptCtx, others, false)
	if l != nil && r.canSwitchCluster() && errors.Is(err, errOtherCluster) {
		// The serving member may be the only member that still runs. Then it knows no leader, and sends no
		// greeting.
		attemptCtx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		if c, err := r.connect(attemptCtx, l.To, false, nil); err == nil {
			c.Close()
			return nil, errOtherCluster
		}
		c, err = r.dialHedged(ctx, others, true)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (r *route) Return(ctx context.Context, serves func(net.Conn) bool) {
	ctx = withProbe(ctx)
	first := r.rankedMembers()
	r.mu.Lock()
	l := r.readConn
	r.mu.Unlock()
	if l == nil || len(first) == 0 || first[0] == l.To {
		return
	}
	if c, err := r.connect(ctx, first[0], false, nil); err != nil || !serves(c) {
		return
	}
	// Dial the first choice directly: in a race a nearer member might win again.
	if c, err := r.connect(ctx, first[0], false, nil); err == nil {
		r.setSpare(c)
		l.Close()
	}
}

func (r *route) Leave() {
	r.mu.Lock()
	l := r.readConn
	if l != nil {
		if r.avoidUntil == nil {
			r.avoidUntil = map[netip.AddrPort]time.Time{}
		}
		r.avoidUntil[l.To] = time.Now().Add(avoidTTL)
	}
	r.mu.Unlock()
	if l != nil {
		l.Close()
	}
}

// knownMembers returns the members of the cluster. While no leader supplies a list, it returns the
// previous members: the next leader is among them. A list that lacks the most recent serving member
// may belong to another cluster. In that case the previous members are returned too.
func (r *route) knownMembers() []env.MemberAddr {
	list := r.list()
	r.mu.Lock()
	defer r.mu.Unlock()
	has := func(l []env.MemberAddr, at netip.AddrPort) bool {
		return slices.ContainsFunc(l, func(m env.MemberAddr) bool { return m.RPC == at })
	}
	if len(list) > 0 && (!r.lastUpstream.IsValid() || has(list, r.lastUpstream)) {
		r.lastMembers = list
	}
	all := slices.Clone(list)
	for _, m := range r.lastMembers {
		if !has(list, m.RPC) {
			all = append(all, m)
		}
	}
	return all
}

// rankedMembers returns the members' addresses, the best one for this node first. Each node has its own
// order, which spreads the served nodes over the members.
func (r *route) rankedMembers() []netip.AddrPort {
	list := r.knownMembers()
	rank := func(m env.MemberAddr) string {
		h := sha256.Sum256([]byte(r.self + m.Node))
		return string(h[:])
	}
	slices.SortFunc(list, func(a, b env.MemberAddr) int { return strings.Compare(rank(a), rank(b)) })
	r.mu.Lock()
	defer r.mu.Unlock()
	var addrs, last []netip.AddrPort
	for _, m := range list {
		if time.Now().Before(r.avoidUntil[m.RPC]) {
			last = append(last, m.RPC)
		} else {
			addrs = append(addrs, m.RPC)
		}
	}
	return append(addrs, last...)
}

// dialHedged tries the members in order. It starts the next try at once after a refusal, or after a short
// silence. It returns the first connection on which a member answers.
func (r *route) dialHedged(ctx context.Context, addrs []netip.AddrPort, anyCluster bool) (*bootstrap.EtcdConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult, len(addrs))
	var errs []error
	if len(addrs) == 0 {
		return nil, errors.New("no member is known")
	}
	next, pending, mutex := 0, 0, make(chan struct{}, 1)
	for {
		accepted := make(chan struct{}, 1)
		if next < len(addrs) {
			at := addrs[next]
			next, pending = next+1, pending+1
			go func() {
				unlock := func() {}
				c, err := r.connect(ctx, at, anyCluster, func() {
					accepted <- struct{}{}
					unlock = lockHandshake(ctx, mutex)
				})
				if err != nil {
					unlock()
				}
				results <- dialResult{c, err}
			}()
		} else if pending == 0 {
			return nil, errors.Join(errs...)
		}
		result, done := awaitAttempt(results, accepted, next < len(addrs))
		if !done {
			continue
		}
		pending--
		if result.err != nil {
			errs = append(errs, result.err)
			continue
		}
		go func() { // close the connections that lost the race
			for range pending {
				if result := <-results; result.c != nil {
					result.c.Close()
				}
			}
		}()
		return result.c, nil
	}
}

// lockHandshake waits until no other try of a race makes its handshake. A process that is short of processor time
// learns late that a connection was accepted, and has begun the next tries by then. The mutex is released by pass, or
// after acceptedHedgeDelay.
func lockHandshake(ctx context.Context, mutex chan struct{}) (unlock func()) {
	select {
	case mutex <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	unlock = sync.OnceFunc(func() { <-mutex })
	time.AfterFunc(acceptedHedgeDelay, unlock)
	return unlock
}

// dialResult is the result of one attempt to connect.
type dialResult struct {
	c   *bootstrap.EtcdConn
	err error
}

// awaitAttempt waits for the result of an attempt. If more is true, there are untried members, and awaitAttempt
// returns without a result when the next attempt is due.
func awaitAttempt(results <-chan dialResult, accepted <-chan struct{}, more bool) (r dialResult, done bool) {
	if !more {
		return <-results, true
	}
	hedge := time.NewTimer(hedgeDelay)
	defer hedge.Stop()
	for {
		select {
		case r := <-results:
			return r, true
		case <-accepted:
			hedge.Reset(acceptedHedgeDelay)
		case <-hedge.C:
			return r, false
		}
	}
}

// status says which member serves this node. If there is none, it says since when, and why.
func (r *route) status() diagnosis.Served {
	rejection := r.recentRejection()
	s := diagnosis.Served{Active: true, RefusingLeader: rejection.by, LeaderFull: rejection.full}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readConn != nil {
		s.Upstream = r.readConn.To
		return s
	}
	s.Since, s.Why = r.disconnectedAt, "none has responded yet"
	if r.lastErr != nil {
		s.Why = strings.ReplaceAll(r.lastErr.Error(), "\n", "; ")
		s.Full, s.Refused = errors.Is(r.lastErr, bootstrap.ErrFull), errors.Is(r.lastErr, bootstrap.ErrOtherSecret)
	}
	return s
}

// isDisconnected reports whether no member serves this node, and the attempts to connect have failed or have long
// been unanswered.
func (r *route) isDisconnected() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readConn != nil || r.disconnectedAt.IsZero() {
		return false
	}
	return time.Since(r.disconnectedAt) >= queryTimeout || (r.lastErr != nil && time.Since(r.disconnectedAt) >= env.ProxyCheckInterval)
}

// recordFailure notes why no member serves this node.
func (r *route) recordFailure(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastErr = err
	if r.disconnectedAt.IsZero() {
		r.disconnectedAt = time.Now()
	}
}

// reset clears the record of being unserved, because this node has its own member in that cluster.
func (r *route) reset(cluster uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disconnectedAt = time.Time{}
	r.lastErr = nil
	r.cluster = cluster
}

// setPinned says whether this node has a member.
func (r *route) setPinned(pinned bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pinned = pinned
}

// canSwitchCluster reports whether this node may use another cluster. Its member would stay in the old one.
func (r *route) canSwitchCluster() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.pinned
}
