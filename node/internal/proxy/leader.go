package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

const (
	queryTimeout       = 2 * time.Second
	stragglerTimeout   = 300 * time.Millisecond // for the other responses, after the first
	minLeaderBackoff   = 4 * time.Millisecond
	maxLeaderBackoff   = 500 * time.Millisecond
	recheckStep        = 50 * time.Millisecond
	maxRecheckInterval = time.Second            // lets a node with the shortest TTL find a new leader in time
	queryAllDelay      = 500 * time.Millisecond // if the upstream has not named the leader by then, query all
	rejectionTTL       = 10 * time.Second       // a node that stops writing never sees rejections end
)

// Lead connects to the leader.
func (r *route) Lead(ctx context.Context, leaderID func(context.Context) (uint64, error)) (net.Conn, error) {
	r.mu.Lock()
	at := r.leaderHint
	r.leaderHint = netip.AddrPort{}
	r.mu.Unlock()
	for backoff := minLeaderBackoff; ; backoff = min(backoff*3/2, maxLeaderBackoff) {
		if !at.IsValid() {
			at, _ = r.findLeader(ctx, leaderID)
		}
		if at.IsValid() {
			c, err := r.dialLeader(ctx, at)
			if err == nil {
				return c, nil
			}
			leaderID = r.queryUpstream // uses the newest remote connection
			if errors.Is(err, rpc.ErrFull) {
				wait.Sleep(ctx, fullBackoff+rand.N(fullBackoff))
			}
		}
		at = netip.AddrPort{}
		if !wait.Sleep(ctx, backoff+rand.N(backoff)) {
			return nil, ctx.Err()
		}
	}
}

// findLeader returns the leader's address, if known. It calls leaderID, which uses the existing connection, and queries
// all members only if that fails: the handshakes of a thousand proxy nodes would take seconds. A partitioned upstream
// may briefly name a stale leader, but it serves no reads, so the remote connection soon abandons it.
func (r *route) findLeader(ctx context.Context, leaderID func(context.Context) (uint64, error)) (netip.AddrPort, bool) {
	short, cancel := context.WithTimeout(ctx, queryAllDelay)
	defer cancel()
	if at, responded := r.resolveLeader(short, leaderID); responded {
		return at, at.IsValid()
	}
	return r.queryAllForLeader(ctx)
}

// resolveLeader maps the result of leaderID to an address, which is invalid during an election.
func (r *route) resolveLeader(ctx context.Context, leaderID func(context.Context) (uint64, error)) (at netip.AddrPort, responded bool) {
	id, err := leaderID(ctx)
	if err != nil || id == 0 {
		return at, err == nil
	}
	for _, m := range r.knownMembers() {
		if m.Raft == id {
			return m.RPCAddr, true
		}
	}
	return at, false
}

// queryUpstream returns the leader's raft ID according to the upstream member.
func (r *route) queryUpstream(ctx context.Context) (uint64, error) {
	if up := r.up.Load(); up != nil {
		return up.Leader(ctx)
	}
	return 0, majority.ErrNoMember
}

// awaitNewLeader waits until the upstream reports a leader at an address other than was. It saves the driver from
// querying all members when the leader has failed.
func (r *route) awaitNewLeader(ctx context.Context, was netip.AddrPort) (netip.AddrPort, bool) {
	ctx, cancel := context.WithTimeout(ctx, majority.Timeout)
	defer cancel()
	for {
		at, responded := r.resolveLeader(ctx, r.queryUpstream)
		if at.IsValid() && at != was {
			return at, true
		}
		if !responded || !wait.Sleep(ctx, maxLeaderBackoff/2) {
			return netip.AddrPort{}, false
		}
	}
}

// findOtherLeader returns the leader that the upstream reports, unless that is at the given address.
func (r *route) findOtherLeader(ctx context.Context, than netip.AddrPort) (netip.AddrPort, bool) {
	ctx, cancel := context.WithTimeout(ctx, queryAllDelay)
	defer cancel()
	at, _ := r.resolveLeader(ctx, r.queryUpstream)
	return at, at.IsValid() && at != than
}

// dialLeader connects to the reported leader. If that member hangs, the others soon elect a new leader,
// and dialLeader then gives up.
func (r *route) dialLeader(ctx context.Context, at netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for wait.Sleep(ctx, maxLeaderBackoff) {
			if now, ok := r.findLeader(ctx, r.queryUpstream); ok && now != at {
				cancel()
			}
		}
	})
	c, err := r.connect(ctx, at, false, nil)
	cancel()
	watcher.Wait()

	r.mu.Lock()
	defer r.mu.Unlock()
	r.rejection = leaderRejection{}
	if errors.Is(err, rpc.ErrFull) {
		r.rejection = leaderRejection{by: at, at: time.Now()}
	}
	if err != nil {
		return nil, err
	}
	if !r.isSameCluster(c) { // reads have moved to another cluster meanwhile
		c.Close()
		return nil, errOtherCluster
	}
	r.cluster = cmp.Or(r.cluster, c.Cluster)
	r.writeConn = &memberConn{c, r}
	return r.writeConn, nil
}

// Reach returns nil if the leader's node responds to the cluster RPC, whose address and port writes use too.
func (r *route) Reach(ctx context.Context, leaderID func(context.Context) (uint64, error)) error {
	at, ok := r.findLeader(ctx, leaderID)
	if !ok {
		return errors.New("no leader is known")
	}
	responded := make(chan error, 1)
	go func() { // ends within queryTimeout
		st, err := r.query(ctx, at)
		if err == nil && (st.RunningID == 0 || st.RunningID != st.Leader) {
			err = fmt.Errorf("the member at %s is no longer the leader", at)
		}
		responded <- err
	}()
	select {
	case err := <-responded:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A leaderRejection records that the leader rejected this node's write connection.
type leaderRejection struct {
	by netip.AddrPort // invalid if there is no rejection
	at time.Time
}

func (r *route) recentRejection() leaderRejection {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.rejection.at) > rejectionTTL {
		return leaderRejection{}
	}
	return r.rejection
}

func (r *route) RecheckLeader(ctx context.Context, reconnect bool) {
	if !r.rechecking.CompareAndSwap(false, true) {
		return
	}
	defer r.rechecking.Store(false)
	r.mu.Lock()
	l := r.writeConn
	r.mu.Unlock()
	if l == nil {
		return
	}
	if !reconnect {
		if time.Now().Before(r.recheck.next) {
			return
		}
		at, ok := r.findLeader(ctx, r.queryUpstream)
		r.recheck.record(ok && at == l.To)
		reconnect = ok && at != l.To
		if reconnect {
			r.mu.Lock()
			r.leaderHint = at // the upstream may be the member that hangs
			r.mu.Unlock()
		}
	}
	if reconnect {
		l.Close()
	}
}

// recheckBackoff spaces out leader lookups while writes are slow and the leader is unchanged. Otherwise each proxy node
// would query a leader with a slow disk ten times a second.
type recheckBackoff struct {
	next  time.Time
	delay time.Duration
}

func (b *recheckBackoff) record(sameLeader bool) {
	if !sameLeader || time.Since(b.next) > rejectionTTL {
		b.delay = 0
	}
	b.next = time.Now().Add(max(b.delay, recheckStep/2))
	if sameLeader {
		b.delay = min(b.delay+recheckStep, maxRecheckInterval)
	}
}

// An inflightQuery is shared by all concurrent callers of query for one member.
type inflightQuery struct {
	done chan struct{}
	resp rules.PeerStatus
	err  error
}

// query requests one member's state. To save the member handshakes, concurrent callers share one request, and
// cancelling ctx does not abort it, which would close the connection. Closing the client does.
func (r *route) query(ctx context.Context, at netip.AddrPort) (rules.PeerStatus, error) {
	r.mu.Lock()
	if q := r.inflight[at]; q != nil {
		r.mu.Unlock()
		<-q.done
		return q.resp, q.err
	}
	if r.inflight == nil {
		r.inflight = map[netip.AddrPort]*inflightQuery{}
	}
	q := &inflightQuery{done: make(chan struct{})}
	r.inflight[at] = q
	r.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
	defer cancel()
	q.resp, q.err = r.client.Probe(ctx, at, rpc.Caller{})
	r.mu.Lock()
	delete(r.inflight, at)
	r.mu.Unlock()
	close(q.done)
	return q.resp, q.err
}

// queryAllForLeader queries all members concurrently. It returns early if one reports that it is the leader.
func (r *route) queryAllForLeader(ctx context.Context) (at netip.AddrPort, ok bool) {
	var late <-chan time.Time
	list := slices.DeleteFunc(r.knownMembers(), func(m env.MemberAddr) bool { return r.isForeign(m.RPCAddr) })
	responses := make(chan *rules.PeerStatus, len(list))
	for _, m := range list {
		go func() {
			st, err := r.query(ctx, m.RPCAddr)
			if err != nil {
				responses <- nil
				return
			}
			responses <- &st
		}()
	}
	var best *rules.PeerStatus
collect:
	for range list {
		var st *rules.PeerStatus
		select {
		case st = <-responses:
		case <-late:
			break collect
		case <-ctx.Done():
			break collect
		}
		if st != nil && late == nil {
			late = time.After(stragglerTimeout)
		}
		if st == nil || st.Leader == 0 || (best != nil && st.Term < best.Term) {
			continue
		}
		best = st
		if st.RunningID == st.Leader {
			return st.Advertise.RPC, true
		}
	}
	if best == nil {
		return at, false
	}
	for _, e := range best.List {
		i := slices.IndexFunc(list, func(m env.MemberAddr) bool { return e.ID == best.Leader && m.Node == e.Node })
		if i >= 0 {
			return list[i].RPCAddr, true
		}
	}
	return at, false
}

// votersHealthy reports whether all voters are running and know a leader. It queries them, because list comes from the
// leader and may be seconds old.
func (r *route) votersHealthy(ctx context.Context, list []rules.ListEntry) bool {
	at := map[string]netip.AddrPort{}
	for _, m := range r.knownMembers() {
		at[m.Node] = m.RPCAddr
	}
	responses := make(chan bool, len(list))
	voters := 0
	for _, e := range list {
		if e.Learner {
			continue
		}
		voters++
		go func() {
			st, err := r.query(ctx, at[e.Node])
			responses <- err == nil && st.RunningID == e.ID && st.Leader != 0
		}()
	}
	for range voters {
		select {
		case runs := <-responses:
			if !runs {
				return false
			}
		case <-ctx.Done():
			return false
		}
	}
	return true
}
