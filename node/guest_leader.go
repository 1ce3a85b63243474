package node

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
)

const (
	leaderWait  = 2 * time.Second        // for the first answer about the leader
	leaderMore  = 300 * time.Millisecond // for the other answers after the first
	leadFirst   = 4 * time.Millisecond   // the first pause between two searches for the leader
	leadMost    = 500 * time.Millisecond
	lookStep    = 50 * time.Millisecond
	lookMost    = time.Second      // short enough for a guest with the shortest TTL to find the next leader in time
	askAllAfter = time.Second      // until then only the serving member is asked who leads; later all members are
	oldFor      = 10 * time.Second // how long a refusal counts; a node that stops writing never learns that refusals have ended
)

// Lead connects to the member that leads.
func (w *way) Lead(ctx context.Context, ask func(context.Context) (uint64, error)) (net.Conn, error) {
	w.mu.Lock()
	at := w.nextLead
	w.nextLead = netip.AddrPort{}
	w.mu.Unlock()
	began := time.Now()
	for pause := leadFirst; ; pause = min(pause*3/2, leadMost) {
		if !at.IsValid() {
			at = w.findLeader(ctx, ask, time.Since(began) >= askAllAfter)
		}
		if at.IsValid() {
			c, err := w.dialLeader(ctx, at)
			if err == nil {
				return c, nil
			}
			if errors.Is(err, bootstrap.ErrFull) {
				wait.Sleep(ctx, fullPause+rand.N(fullPause))
			}
		}
		if at = (netip.AddrPort{}); !wait.Sleep(ctx, pause+rand.N(pause)) {
			return nil, ctx.Err()
		}
	}
}

// findLeader returns the leader's address, if it is known. Unless all is set, it first asks the serving
// member, over the existing connection. If each of a thousand guests asked all members, the handshakes
// would take seconds.
func (w *way) findLeader(ctx context.Context, ask func(context.Context) (uint64, error), all bool) netip.AddrPort {
	if !all {
		short, cancel := context.WithTimeout(ctx, askAllAfter)
		id, err := ask(short)
		cancel()
		if err == nil && id == 0 {
			return netip.AddrPort{} // an election is going on
		}
		for _, m := range w.known() {
			if err == nil && m.raft == id {
				return m.rpc
			}
		}
	}
	at, _ := w.leader(ctx)
	return at
}

// dialLeader connects to the reported leader. If that member hangs, the others soon elect a new leader,
// and dialLeader then gives up.
func (w *way) dialLeader(ctx context.Context, at netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	var doubt sync.WaitGroup
	doubt.Go(func() {
		for wait.Sleep(ctx, leadMost) {
			if now, ok := w.leader(ctx); ok && now != at {
				cancel()
			}
		}
	})
	c, err := w.connect(ctx, at, false, nil)
	cancel()
	doubt.Wait()

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refusal = (leadRefusal{}); errors.Is(err, bootstrap.ErrVersion) || errors.Is(err, bootstrap.ErrFull) {
		w.refusal = leadRefusal{by: at, full: errors.Is(err, bootstrap.ErrFull), at: time.Now()}
	}
	if err != nil {
		return nil, err
	}
	if !w.ours(c) { // reads have moved to another cluster meanwhile
		c.Close()
		return nil, errOtherCluster
	}
	w.cluster = cmp.Or(w.cluster, c.Cluster)
	w.leads = &link{c, w}
	return w.leads, nil
}

// leadRefusal says that the leader refuses this node's writes.
type leadRefusal struct {
	by   netip.AddrPort // not valid if there is no refusal
	full bool           // the leader has too many guests; if false, it runs an older version
	at   time.Time
}

// refusedByLeader returns the last refusal, unless it is older than oldFor.
func (w *way) refusedByLeader() leadRefusal {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.refusal.at) > oldFor {
		return leadRefusal{}
	}
	return w.refusal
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
		if time.Now().Before(w.looks.next) {
			return
		}
		at, ok := w.leader(ctx)
		w.looks.note(ok && at == l.To)
		if anew = ok && at != l.To; anew {
			w.mu.Lock()
			w.nextLead = at // the serving member may be the one that hangs
			w.mu.Unlock()
		}
	}
	if anew {
		l.Close()
	}
}

// looks backs off the searches for the leader while writes are slow and the leader stays the same.
// A leader with a slow disk would otherwise be asked ten times a second by each guest.
type looks struct {
	next  time.Time
	pause time.Duration
}

func (l *looks) note(same bool) {
	if !same || time.Since(l.next) > oldFor {
		l.pause = 0
	}
	l.next = time.Now().Add(l.pause)
	if same {
		l.pause = min(l.pause+lookStep, lookMost)
	}
}

// question is a request to one member that is in flight. All goroutines that want to ask that member
// share it.
type question struct {
	done   chan struct{}
	answer bootstrap.Answer
	err    error
}

// ask requests one member's state. The request continues even if its answer is no longer needed.
// Cancelling it would close the connection, and the next request would cost a busy member a handshake.
// A second concurrent request would also cost a handshake, so callers share the request. Closing the
// asker ends the request.
func (w *way) ask(ctx context.Context, at netip.AddrPort) (bootstrap.Answer, error) {
	w.mu.Lock()
	if q := w.asking[at]; q != nil {
		w.mu.Unlock()
		<-q.done
		return q.answer, q.err
	}
	if w.asking == nil {
		w.asking = map[netip.AddrPort]*question{}
	}
	q := &question{done: make(chan struct{})}
	w.asking[at] = q
	w.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaderWait)
	defer cancel()
	q.answer, q.err = w.asker.Ask(ctx, at, bootstrap.Caller{})
	w.mu.Lock()
	delete(w.asking, at)
	w.mu.Unlock()
	close(q.done)
	return q.answer, q.err
}

// leader asks all members concurrently for the leader. If a member says that it is the leader
// itself, the other answers are not awaited.
func (w *way) leader(ctx context.Context) (at netip.AddrPort, ok bool) {
	var late <-chan time.Time
	list := slices.DeleteFunc(w.known(), func(m memberAt) bool { return w.isForeign(m.rpc) })
	answers := make(chan *bootstrap.Answer, len(list))
	for _, m := range list {
		go func() {
			a, err := w.ask(ctx, m.rpc)
			if err != nil {
				answers <- nil
				return
			}
			answers <- &a
		}()
	}
	var best *bootstrap.Answer
collect:
	for range list {
		var a *bootstrap.Answer
		select {
		case a = <-answers:
		case <-late:
			break collect
		case <-ctx.Done():
			break collect
		}
		if a != nil && late == nil {
			late = time.After(leaderMore)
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
		i := slices.IndexFunc(list, func(m memberAt) bool { return e.ID == best.Leader && m.node == e.Node })
		if i >= 0 {
			return list[i].rpc, true
		}
	}
	return at, false
}

// there asks the voters on the list, and reports whether all of them run and know a
// leader. The list itself comes from the leader's node, and may be seconds old.
func (w *way) there(ctx context.Context, list []bootstrap.ListEntry) bool {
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
			a, err := w.ask(ctx, at[e.Node])
			answers <- err == nil && a.Runs == e.ID && a.Leader != 0
		}()
	}
	for range voters {
		select {
		case runs := <-answers:
			if !runs {
				return false
			}
		case <-ctx.Done():
			return false
		}
	}
	return true
}
