package proxy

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

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
)

// A route implements [router.Members]. It sends writes to the leader, and reads and watches to one member of its
// choice, the upstream.
type route struct {
	self            string // this node's ID
	client          rpcClient
	list            func() []env.MemberAddr // the members of the cluster
	log             *slog.Logger
	onClusterChange func() // called before switching to another cluster; may be nil

	up atomic.Pointer[router.Remote] // the newest one; it may be closed

	rechecking atomic.Bool    // a leader lookup is running
	recheck    recheckBackoff // owned by that lookup

	mu             sync.Mutex
	readConn       *memberConn    // for reads and watches
	writeConn      *memberConn    // for writes
	spare          *rpc.EtcdConn  // established in advance, for the next Dial
	leaderHint     netip.AddrPort // the new leader, as found by the last lookup
	cluster        uint64         // the upstream's etcd cluster ID; 0 before the first
	pinned         bool           // the node has a member in that cluster, so it uses no other
	lastUpstream   netip.AddrPort
	disconnectedAt time.Time
	lastErr        error // why there is no upstream
	rejection      leaderRejection
	lastMembers    []env.MemberAddr
	avoidUntil     map[netip.AddrPort]time.Time // unresponsive members, which are tried last
	inflight       map[netip.AddrPort]*inflightQuery
	foreign        map[netip.AddrPort]time.Time // members of another cluster, and when each entry expires
}

// rpcClient is an [rpc.Client].
type rpcClient interface {
	Probe(context.Context, netip.AddrPort, rpc.Caller) (rules.PeerStatus, error)
	Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*rpc.EtcdConn, error)
}

const (
	avoidTTL   = 10 * time.Second
	hedgeDelay = 30 * time.Millisecond // how long to wait for a member before also dialing the next
	// acceptedHedgeDelay replaces hedgeDelay once the TCP connection is accepted. When a member dies, all its proxy
	// nodes reconnect at once; if each dialed every member, the handshakes would take three times as long.
	acceptedHedgeDelay = 750 * time.Millisecond
	// fullBackoff is the minimum delay after a member at its connection limit has refused. Each attempt costs a
	// handshake.
	fullBackoff = time.Second
	// clusterSwitchDelay is how long the node must be disconnected before it accepts another cluster. It outlasts an
	// election.
	clusterSwitchDelay = 3 * time.Second
)

var errOtherCluster = errors.New("its member belongs to a different cluster from the one that served this node")

// A memberConn is a connection to a member. Closing it removes it from its route.
type memberConn struct {
	*rpc.EtcdConn
	route *route
}

func (c *memberConn) Close() error {
	c.route.mu.Lock()
	defer c.route.mu.Unlock()
	if c.route.readConn == c {
		c.route.readConn = nil
		c.route.disconnectedAt = time.Now()
	}
	if c.route.writeConn == c {
		c.route.writeConn = nil
	}
	return c.EtcdConn.Close()
}

// CanFailBack reports whether c was made at a fallback address, and its member responds at the advertised one again.
func (c *memberConn) CanFailBack(ctx context.Context) bool {
	if !c.Fallback {
		return false
	}
	st, err := c.route.query(ctx, c.To)
	return err == nil && st.FallbackSince.IsZero()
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

// connectAny connects to any available member, or records why that failed.
func (r *route) connectAny(ctx context.Context) (*rpc.EtcdConn, error) {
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
	onlyOtherCluster := errors.Is(err, errOtherCluster) && !errors.Is(err, rpc.ErrFull)
	if clusterLost && r.canSwitchCluster() && onlyOtherCluster {
		c, err = r.dialHedged(ctx, r.rankedMembers(), true)
	}
	if err != nil {
		r.recordFailure(err)
	}
	if errors.Is(err, rpc.ErrFull) {
		wait.Sleep(ctx, fullBackoff+rand.N(fullBackoff))
	}
	return c, err
}

// connect makes one connection. It refuses a member of another cluster, unless anyCluster is set.
func (r *route) connect(ctx context.Context, at netip.AddrPort, anyCluster bool, accepted func()) (*rpc.EtcdConn, error) {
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
func (r *route) isSameCluster(c *rpc.EtcdConn) bool {
	return r.cluster == 0 || c.Cluster == 0 || c.Cluster == r.cluster
}

func (r *route) isForeign(at netip.AddrPort) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.foreign[at])
}

// setSpare stores c for the next Dial.
func (r *route) setSpare(c *rpc.EtcdConn) {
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
		// The upstream may be the last running member. It then knows no leader, and sends no greeting.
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
	if l == nil || len(first) == 0 || (first[0] == l.To && !l.CanFailBack(ctx)) {
		return
	}
	if c, err := r.connect(ctx, first[0], false, nil); err != nil || !serves(c) {
		return
	}
	// Dial the preferred member directly: a nearer one might win a hedged dial again.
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

// knownMembers returns the cluster's members. It includes the previous list while there is no leader to supply one,
// since the next leader is on it. It also does so if the current list lacks the last upstream, and may be another
// cluster's.
func (r *route) knownMembers() []env.MemberAddr {
	list := r.list()
	r.mu.Lock()
	defer r.mu.Unlock()
	has := func(l []env.MemberAddr, at netip.AddrPort) bool {
		return slices.ContainsFunc(l, func(m env.MemberAddr) bool { return m.RPCAddr == at })
	}
	if len(list) > 0 && (!r.lastUpstream.IsValid() || has(list, r.lastUpstream)) {
		r.lastMembers = list
	}
	all := slices.Clone(list)
	for _, m := range r.lastMembers {
		if !has(list, m.RPCAddr) {
			all = append(all, m)
		}
	}
	return all
}

// rankedMembers returns the members' addresses in order of preference. Rendezvous hashing spreads the proxy nodes
// evenly.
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
		if time.Now().Before(r.avoidUntil[m.RPCAddr]) {
			last = append(last, m.RPCAddr)
		} else {
			addrs = append(addrs, m.RPCAddr)
		}
	}
	return append(addrs, last...)
}

// dialHedged dials addrs in order, and returns the first connection that succeeds. It starts the next attempt when the
// previous one fails, or after hedgeDelay.
func (r *route) dialHedged(ctx context.Context, addrs []netip.AddrPort, anyCluster bool) (*rpc.EtcdConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan dialResult, len(addrs))
	var errs []error
	if len(addrs) == 0 {
		return nil, errors.New("no member is known")
	}
	next := 0
	pending := 0
	mutex := make(chan struct{}, 1)
	for {
		accepted := make(chan struct{}, 1)
		if next < len(addrs) {
			at := addrs[next]
			next++
			pending++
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

// lockHandshake serializes the handshakes of one hedged dial. A CPU-starved process notices an accepted connection
// late, when it has already started further attempts. The mutex is released by unlock, or after acceptedHedgeDelay.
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

type dialResult struct {
	c   *rpc.EtcdConn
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

// status reports the upstream, or since when and why there is none.
func (r *route) status() diagnosis.ProxyFacts {
	s := diagnosis.ProxyFacts{Active: true, FullLeader: r.recentRejection().by}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readConn != nil {
		s.Upstream = r.readConn.To
		return s
	}
	s.Since, s.Why = r.disconnectedAt, "none has responded yet"
	if r.lastErr != nil {
		s.Why = strings.ReplaceAll(r.lastErr.Error(), "\n", "; ")
		s.Full = errors.Is(r.lastErr, rpc.ErrFull)
		s.Refused = errors.Is(r.lastErr, rpc.ErrOtherSecret)
	}
	return s
}

// isDisconnected reports whether there is no upstream, and reconnecting has failed or timed out.
func (r *route) isDisconnected() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readConn != nil || r.disconnectedAt.IsZero() {
		return false
	}
	return time.Since(r.disconnectedAt) >= queryTimeout || (r.lastErr != nil && time.Since(r.disconnectedAt) >= env.ProxyCheckInterval)
}

func (r *route) recordFailure(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastErr = err
	if r.disconnectedAt.IsZero() {
		r.disconnectedAt = time.Now()
	}
}

// reset clears the failure state, once the node uses its own member in that cluster.
func (r *route) reset(cluster uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disconnectedAt = time.Time{}
	r.lastErr = nil
	r.cluster = cluster
}

func (r *route) setPinned(pinned bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pinned = pinned
}

// canSwitchCluster is false for a node with a member, which would stay in the old cluster.
func (r *route) canSwitchCluster() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.pinned
}
