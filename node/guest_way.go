package node

import (
	"context"
	"crypto/sha256"
	"errors"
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
)

// way is how this node's calls reach the members of other nodes. It is an [clientslot.Members].
type way struct {
	self  string // this node's ID
	asker *bootstrap.Asker
	list  func() []seatedAt // the members of the cluster
	log   *slog.Logger

	looking atomic.Bool // who leads

	mu     sync.Mutex
	serves *link                        // for reads and watches
	leads  *link                        // for writes
	lost   time.Time                    // since when nobody serves
	why    error                        // nobody does
	old    string                       // the address of a leader that takes no writes of guests, since it is of an older version
	oldAt  time.Time                    // when it last refused
	last   []seatedAt                   // the members, as they were last told
	avoid  map[netip.AddrPort]time.Time // members that did not answer, and until when they are tried last
}

// seatedAt is a member, and where its node answers the cluster RPC.
type seatedAt struct {
	node string
	rpc  netip.AddrPort
}

const (
	avoidFor   = 10 * time.Second
	nextAfter  = 30 * time.Millisecond  // of silence, after which the next member is tried too
	leaderWait = 2 * time.Second        // for the first answer who leads
	leaderMore = 300 * time.Millisecond // and for the others after it
	leadFirst  = 10 * time.Millisecond  // between two questions who leads
	leadMost   = 500 * time.Millisecond
	oldFor     = 10 * time.Second // how long a refusal counts: who writes no more does not ask the leader again
)

// link is a connection that tells its way when it ends.
type link struct {
	*bootstrap.EtcdConn
	w *way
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

func (w *way) Dial(ctx context.Context) (net.Conn, error) {
	c, err := w.race(ctx, w.members())
	if err != nil {
		w.failed(err)
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.serves, w.why = &link{c, w}, nil
	w.log.Info("another node's member serves this process", "at", c.To)
	return w.serves, nil
}

func (w *way) Other(ctx context.Context) (net.Conn, error) {
	w.mu.Lock()
	l := w.serves
	w.mu.Unlock()
	c, err := w.race(ctx, slices.DeleteFunc(w.members(), func(a netip.AddrPort) bool { return l != nil && a == l.To }))
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (w *way) Leave() {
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

func (w *way) Lead(ctx context.Context) (net.Conn, error) {
	for pause := leadFirst; ; pause = min(2*pause, leadMost) {
		if at, ok := w.leader(ctx); ok {
			c, err := w.asker.Etcd(ctx, at)
			w.mu.Lock()
			if w.old = ""; errors.Is(err, bootstrap.ErrVersion) {
				w.old, w.oldAt = at.String(), time.Now()
			}
			if err == nil {
				defer w.mu.Unlock()
				w.leads = &link{c, w}
				return w.leads, nil
			}
			w.mu.Unlock()
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pause + rand.N(pause)):
		}
	}
}

func (w *way) Look(ctx context.Context, anew bool) {
	if !w.looking.CompareAndSwap(false, true) {
		return
	}
	defer w.looking.Store(false)
	w.mu.Lock()
	l := w.leads
	w.mu.Unlock()
	if l == nil {
		return
	}
	if !anew {
		at, ok := w.leader(ctx)
		anew = ok && at != l.To
	}
	if anew {
		l.Close()
	}
}

// leader asks all members at the same time who leads. The one that says so of itself is believed
// at once.
func (w *way) leader(ctx context.Context) (at netip.AddrPort, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	var late *time.Timer
	list := w.known()
	answers := make(chan *bootstrap.Answer, len(list))
	for _, m := range list {
		go func() {
			a, err := w.asker.Ask(ctx, m.rpc, bootstrap.Caller{})
			if err != nil {
				answers <- nil
				return
			}
			answers <- &a
		}()
	}
	var best *bootstrap.Answer
	for range list {
		a := <-answers
		if a != nil && late == nil {
			late = time.AfterFunc(leaderMore, cancel)
			defer late.Stop()
		}
		if a == nil || a.Leader == 0 || best != nil && a.Term < best.Term {
			continue
		}
		if best = a; a.Runs == a.Leader {
			return a.Advertise.RPC, true
		}
	}
	if best == nil {
		return at, false
	}
	for _, e := range best.List {
		i := slices.IndexFunc(list, func(m seatedAt) bool { return e.ID == best.Leader && m.node == e.Node })
		if i >= 0 {
			return list[i].rpc, true
		}
	}
	return at, false
}

// there asks the voters on the list, and reports whether all of them run and know a leader. What the
// leader's node tells of them may be seconds old.
func (w *way) there(ctx context.Context, list []bootstrap.ListEntry) bool {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	at := map[string]netip.AddrPort{}
	for _, m := range w.known() {
		at[m.node] = m.rpc
	}
	answers := make(chan bool, len(list))
	voters := 0
	for _, e := range list {
		if e.Learner {
			continue
		}
		voters++
		go func() {
			a, err := w.asker.Ask(ctx, at[e.Node], bootstrap.Caller{})
			answers <- err == nil && a.Runs == e.ID && a.Leader != 0
		}()
	}
	for range voters {
		if !<-answers {
			return false
		}
	}
	return true
}

// known returns the members of the cluster. While no leader tells who they are, they are those of
// before: the next leader is among them.
func (w *way) known() []seatedAt {
	list := w.list()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(list) > 0 {
		w.last = list
	}
	return slices.Clone(w.last)
}

// members is where members answer, first the one that suits this node best. Each node has an order
// of its own, so that the members share them.
func (w *way) members() []netip.AddrPort {
	list := w.known()
	rank := func(m seatedAt) string {
		h := sha256.Sum256([]byte(w.self + m.node))
		return string(h[:])
	}
	slices.SortFunc(list, func(a, b seatedAt) int { return strings.Compare(rank(a), rank(b)) })
	w.mu.Lock()
	defer w.mu.Unlock()
	var addrs, last []netip.AddrPort
	for _, m := range list {
		if time.Now().Before(w.avoid[m.rpc]) {
			last = append(last, m.rpc)
		} else {
			addrs = append(addrs, m.rpc)
		}
	}
	return append(addrs, last...)
}

// race asks one member after the other, the next one at once after a refusal, and after a moment of
// silence. It returns the first connection on which a member speaks.
func (w *way) race(ctx context.Context, addrs []netip.AddrPort) (*bootstrap.EtcdConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type got struct {
		c   *bootstrap.EtcdConn
		err error
	}
	results := make(chan got, len(addrs))
	var errs []error
	if len(addrs) == 0 {
		return nil, errors.New("no member is known")
	}
	next, under := 0, 0
	for {
		if next < len(addrs) {
			at := addrs[next]
			next, under = next+1, under+1
			go func() {
				c, err := w.asker.Etcd(ctx, at)
				results <- got{c, err}
			}()
		} else if under == 0 {
			return nil, errors.Join(errs...)
		}
		var silent <-chan time.Time
		if next < len(addrs) {
			silent = time.After(nextAfter)
		}
		select {
		case r := <-results:
			under--
			if r.err != nil {
				errs = append(errs, r.err)
				continue
			}
			go func() { // who comes second is not needed
				for range under {
					if r := <-results; r.c != nil {
						r.c.Close()
					}
				}
			}()
			return r.c, nil
		case <-silent:
		}
	}
}

// served returns where the member is that serves this node, or since when none does, and why.
func (w *way) served() (at netip.AddrPort, since time.Time, why string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.serves != nil:
		return w.serves.To, time.Time{}, ""
	case w.why == nil:
		return at, w.lost, "none has answered yet"
	}
	return at, w.lost, strings.ReplaceAll(w.why.Error(), "\n", "; ")
}

// failed notes why no member serves this node.
func (w *way) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.why = err; w.lost.IsZero() {
		w.lost = time.Now()
	}
}

// forget ends the time in which nobody serves: this node needs nobody.
func (w *way) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost, w.why = time.Time{}, nil
}

// oldLeader returns where the member is that leads and takes no writes of guests, or "".
func (w *way) oldLeader() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.oldAt) > oldFor {
		return ""
	}
	return w.old
}
