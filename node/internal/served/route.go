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
	self  string // this node's ID
	asker memberAsker
	list  func() []env.MemberAt // the members of the cluster
	log   *slog.Logger
	other func() // is called before this node uses another cluster; may be nil

	up atomic.Pointer[clientslot.Uplink] // the newest one; it may be closed

	looking atomic.Bool // a search for the leader is running
	looks   looks       // the backoff of that search; only the running search uses it

	mu       sync.Mutex
	serves   *link                        // for reads and watches
	leads    *link                        // for writes
	spare    *bootstrap.EtcdConn          // a connection to a member that has just answered; the next Dial takes it
	nextLead netip.AddrPort               // where Look has found the next leader
	cluster  uint64                       // etcd's ID of the cluster that serves this node; 0 until a cluster has served it
	bound    bool                         // this node has a member in that cluster, so it uses no other
	servedAt netip.AddrPort               // the member that served most recently
	lost     time.Time                    // the time since which no member has served this node
	why      error                        // why no member serves this node
	refusal  leadRefusal                  // the leader's last refusal
	last     []env.MemberAt               // the last known list of members
	avoid    map[netip.AddrPort]time.Time // members that did not answer, and until when they go to the end of the order
	asking   map[netip.AddrPort]*question
	foreign  map[netip.AddrPort]time.Time // members of another cluster, and when each entry expires
}

// memberAsker is a [bootstrap.Asker].
type memberAsker interface {
	Ask(context.Context, netip.AddrPort, bootstrap.Caller) (bootstrap.Answer, error)
	Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*bootstrap.EtcdConn, error)
}

const (
	avoidFor  = 10 * time.Second
	nextAfter = 30 * time.Millisecond // how long a member may be silent before the next one is tried too
	// busyAfter replaces nextAfter once a machine has accepted the connection. When a member dies, all its
	// served nodes reconnect at once. If each served node tried all members, the handshakes would take three times as
	// long.
	busyAfter = 750 * time.Millisecond
	// fullPause is the minimum pause after a member with too many served nodes has refused. Each try costs that member a
	// handshake.
	fullPause = time.Second
	// otherAfter is how long this node must be unserved by its own cluster before it accepts a member
	// of another cluster. It is longer than an election.
	otherAfter = 3 * time.Second
)

var errOtherCluster = errors.New("its member belongs to a different cluster from the one that served this node")

// link is a connection to a member. Closing it also removes it from the route that uses it.
type link struct {
	*bootstrap.EtcdConn
	w *route
}

func (l *link) Close() error {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	if l.w.serves == l {
		l.w.serves, l.w.lost = nil, time.Now()
	}
	if l.w.leads == l {
		l.w.leads = nil
	}
	return l.EtcdConn.Close()
}

func (w *route) Dial(ctx context.Context) (net.Conn, error) {
	w.mu.Lock()
	c := w.spare
	w.spare = nil
	w.mu.Unlock()
	if c == nil {
		var err error
		if c, err = w.find(ctx); err != nil {
			return nil, err
		}
	}
	w.mu.Lock()
	ours := w.ours(c)
	w.mu.Unlock()
	if !ours && w.other != nil {
		w.other()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.ours(c) {
		w.log.Warn("no member of this node's cluster is reachable, so it uses another cluster of the same name", "at", c.To)
		if w.leads != nil { // otherwise this node would read in one cluster and write in the other
			w.leads.EtcdConn.Close()
		}
		w.leads, w.foreign = nil, nil
	}
	w.cluster = cmp.Or(c.Cluster, w.cluster)
	w.serves = &link{c, w}
	w.servedAt = c.To
	w.why = nil
	w.log.Info("forwarding requests to another node", "at", c.To)
	return w.serves, nil
}

// find connects to a member that serves, or records why no member serves.
func (w *route) find(ctx context.Context) (*bootstrap.EtcdConn, error) {
	w.mu.Lock()
	forlorn := w.cluster != 0 && !w.lost.IsZero() && time.Since(w.lost) >= otherAfter
	w.mu.Unlock()
	own, cancel := context.WithCancel(ctx)
	defer cancel()
	if forlorn {
		// Time out early, so that there is time left to try the other cluster.
		defer time.AfterFunc(leaderWait, cancel).Stop()
	}
	c, err := w.race(own, w.members(), false)
	if forlorn && w.mayChange() && errors.Is(err, errOtherCluster) && !errors.Is(err, bootstrap.ErrFull) {
		c, err = w.race(ctx, w.members(), true)
	}
	if err != nil {
		w.failed(err)
	}
	if errors.Is(err, bootstrap.ErrFull) {
		wait.Sleep(ctx, fullPause+rand.N(fullPause))
	}
	return c, err
}

// connect makes one connection. It refuses a member of another cluster, unless anyCluster is set.
func (w *route) connect(ctx context.Context, at netip.AddrPort, anyCluster bool, accepted func()) (*bootstrap.EtcdConn, error) {
	c, err := w.asker.Etcd(ctx, at, accepted)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.foreign, at)
	if anyCluster || w.ours(c) {
		return c, nil
	}
	c.Close()
	if w.foreign == nil {
		w.foreign = map[netip.AddrPort]time.Time{}
	}
	w.foreign[at] = time.Now().Add(avoidFor)
	return nil, fmt.Errorf("use the node at %s: %w", at, errOtherCluster)
}

// ours reports whether c leads to the cluster that serves this node. The caller holds mu.
func (w *route) ours(c *bootstrap.EtcdConn) bool {
	return w.cluster == 0 || c.Cluster == 0 || c.Cluster == w.cluster
}

func (w *route) isForeign(at netip.AddrPort) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.foreign[at])
}

// keep stores c for the next Dial.
func (w *route) keep(c *bootstrap.EtcdConn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.spare != nil {
		w.spare.Close()
	}
	w.spare = c
}

func (w *route) Other(ctx context.Context) (net.Conn, error) {
	ctx = toCompare(ctx)
	w.mu.Lock()
	l := w.serves
	w.mu.Unlock()
	others := slices.DeleteFunc(w.members(), func(a netip.AddrPort) bool { return l != nil && a == l.To })
	own, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	c, err := w.race(own, others, false)
	if l != nil && w.mayChange() && errors.Is(err, errOtherCluster) {
		// The serving member may be the only member that still runs. Then it knows no leader, and sends no
		// greeting.
		own, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		if c, err := w.connect(own, l.To, false, nil); err == nil {
			c.Close()
			return nil, errOtherCluster
		}
		c, err = w.race(ctx, others, true)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (w *route) Return(ctx context.Context, serves func(net.Conn) bool) {
	ctx = toCompare(ctx)
	first := w.members()
	w.mu.Lock()
	l := w.serves
	w.mu.Unlock()
	if l == nil || len(first) == 0 || first[0] == l.To {
		return
	}
	if c, err := w.connect(ctx, first[0], false, nil); err != nil || !serves(c) {
		return
	}
	// Dial the first choice directly: in a race a nearer member might win again.
	if c, err := w.connect(ctx, first[0], false, nil); err == nil {
		w.keep(c)
		l.Close()
	}
}

func (w *route) Leave() {
	w.mu.Lock()
	l := w.serves
	if l != nil {
		if w.avoid == nil {
			w.avoid = map[netip.AddrPort]time.Time{}
		}
		w.avoid[l.To] = time.Now().Add(avoidFor)
	}
	w.mu.Unlock()
	if l != nil {
		l.Close()
	}
}

// known returns the members of the cluster. While no leader supplies a list, it returns the
// previous members: the next leader is among them. A list that lacks the most recent serving member
// may belong to another cluster. In that case the previous members are returned too.
func (w *route) known() []env.MemberAt {
	list := w.list()
	w.mu.Lock()
	defer w.mu.Unlock()
	has := func(l []env.MemberAt, at netip.AddrPort) bool {
		return slices.ContainsFunc(l, func(m env.MemberAt) bool { return m.RPC == at })
	}
	if len(list) > 0 && (!w.servedAt.IsValid() || has(list, w.servedAt)) {
		w.last = list
	}
	all := slices.Clone(list)
	for _, m := range w.last {
		if !has(list, m.RPC) {
			all = append(all, m)
		}
	}
	return all
}

// members returns the members' addresses, the best one for this node first. Each node has its own
// order, which spreads the served nodes over the members.
func (w *route) members() []netip.AddrPort {
	list := w.known()
	rank := func(m env.MemberAt) string {
		h := sha256.Sum256([]byte(w.self + m.Node))
		return string(h[:])
	}
	slices.SortFunc(list, func(a, b env.MemberAt) int { return strings.Compare(rank(a), rank(b)) })
	w.mu.Lock()
	defer w.mu.Unlock()
	var addrs, last []netip.AddrPort
	for _, m := range list {
		if time.Now().Before(w.avoid[m.RPC]) {
			last = append(last, m.RPC)
		} else {
			addrs = append(addrs, m.RPC)
		}
	}
	return append(addrs, last...)
}

// race tries the members in order. It starts the next try at once after a refusal, or after a short
// silence. It returns the first connection on which a member answers.
func (w *route) race(ctx context.Context, addrs []netip.AddrPort, anyCluster bool) (*bootstrap.EtcdConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan tried, len(addrs))
	var errs []error
	if len(addrs) == 0 {
		return nil, errors.New("no member is known")
	}
	next, under, mutex := 0, 0, make(chan struct{}, 1)
	for {
		accepted := make(chan struct{}, 1)
		if next < len(addrs) {
			at := addrs[next]
			next, under = next+1, under+1
			go func() {
				pass := func() {}
				c, err := w.connect(ctx, at, anyCluster, func() {
					accepted <- struct{}{}
					pass = lockHandshake(ctx, mutex)
				})
				if err != nil {
					pass()
				}
				results <- tried{c, err}
			}()
		} else if under == 0 {
			return nil, errors.Join(errs...)
		}
		r, ended := awaitTry(results, accepted, next < len(addrs))
		if !ended {
			continue
		}
		under--
		if r.err != nil {
			errs = append(errs, r.err)
			continue
		}
		go func() { // close the connections that lost the race
			for range under {
				if r := <-results; r.c != nil {
					r.c.Close()
				}
			}
		}()
		return r.c, nil
	}
}

// lockHandshake waits until no other try of a race makes its handshake. A process that is short of processor time
// learns late that a connection was accepted, and has begun the next tries by then. The mutex is released by pass, or
// after busyAfter.
func lockHandshake(ctx context.Context, mutex chan struct{}) (pass func()) {
	select {
	case mutex <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	pass = sync.OnceFunc(func() { <-mutex })
	time.AfterFunc(busyAfter, pass)
	return pass
}

// tried is the result of one attempt to connect.
type tried struct {
	c   *bootstrap.EtcdConn
	err error
}

// awaitTry waits for the result of an attempt. If more is true, there are untried members, and awaitTry
// returns without a result when the next attempt is due.
func awaitTry(results <-chan tried, accepted <-chan struct{}, more bool) (r tried, ended bool) {
	if !more {
		return <-results, true
	}
	silent := time.NewTimer(nextAfter)
	defer silent.Stop()
	for {
		select {
		case r := <-results:
			return r, true
		case <-accepted:
			silent.Reset(busyAfter)
		case <-silent.C:
			return r, false
		}
	}
}

// served says which member serves this node. If there is none, it says since when, and why.
func (w *route) served() diagnosis.Served {
	refusal := w.refusedByLeader()
	s := diagnosis.Served{Is: true, RefusingLeader: refusal.by, LeaderFull: refusal.full}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.serves != nil {
		s.By = w.serves.To
		return s
	}
	s.Since, s.Why = w.lost, "none has responded yet"
	if w.why != nil {
		s.Why = strings.ReplaceAll(w.why.Error(), "\n", "; ")
		s.Full, s.Refused = errors.Is(w.why, bootstrap.ErrFull), errors.Is(w.why, bootstrap.ErrOtherSecret)
	}
	return s
}

// stranded reports whether no member serves this node, and the attempts to connect have failed or have long
// been unanswered.
func (w *route) stranded() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.serves != nil || w.lost.IsZero() {
		return false
	}
	return time.Since(w.lost) >= leaderWait || (w.why != nil && time.Since(w.lost) >= env.ServedTick)
}

// failed notes why no member serves this node.
func (w *route) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.why = err
	if w.lost.IsZero() {
		w.lost = time.Now()
	}
}

// forget clears the record of being unserved, because this node has its own member in that cluster.
func (w *route) forget(cluster uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost = time.Time{}
	w.why = nil
	w.cluster = cluster
}

// bind says whether this node has a member.
func (w *route) bind(bound bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bound = bound
}

// mayChange reports whether this node may use another cluster. Its member would stay in the old one.
func (w *route) mayChange() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.bound
}
