package served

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

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

const (
	leaderWait  = 2 * time.Second        // for the first answer about the leader
	leaderMore  = 300 * time.Millisecond // for the other answers after the first
	leadFirst   = 4 * time.Millisecond   // the first pause between two searches for the leader
	leadMost    = 500 * time.Millisecond
	lookStep    = 50 * time.Millisecond
	lookMost    = time.Second            // short enough for a served node with the shortest TTL to find the next leader in time
	askAllAfter = 500 * time.Millisecond // how long the serving member may take to say who leads; then all members are asked
	oldFor      = 10 * time.Second       // how long a refusal counts; a node that stops writing never learns that refusals have ended
)

// Lead connects to the member that leads.
func (w *route) Lead(ctx context.Context, ask func(context.Context) (uint64, error)) (net.Conn, error) {
	w.mu.Lock()
	at := w.nextLead
	w.nextLead = netip.AddrPort{}
	w.mu.Unlock()
	for pause := leadFirst; ; pause = min(pause*3/2, leadMost) {
		if !at.IsValid() {
			at, _ = w.findLeader(ctx, ask)
		}
		if at.IsValid() {
			c, err := w.dialLeader(ctx, at)
			if err == nil {
				return c, nil
			}
			ask = w.askServing // of the newest remote connection
			if errors.Is(err, bootstrap.ErrFull) {
				wait.Sleep(ctx, fullPause+rand.N(fullPause))
			}
		}
		at = (netip.AddrPort{})
		if !wait.Sleep(ctx, pause+rand.N(pause)) {
			return nil, ctx.Err()
		}
	}
}

// findLeader returns the leader's address, if it is known. It asks the serving member by ask, over the
// existing connection, and asks the others only if that one does not answer. If each of a thousand
// served nodes asked all members, the handshakes would take seconds. A serving member that is cut off knows no
// better for a moment, but it answers no read, so the remote connection leaves it.
func (w *route) findLeader(ctx context.Context, ask func(context.Context) (uint64, error)) (netip.AddrPort, bool) {
	short, cancel := context.WithTimeout(ctx, askAllAfter)
	defer cancel()
	if at, answered := w.namedLeader(short, ask); answered {
		return at, at.IsValid()
	}
	return w.leader(ctx)
}

// namedLeader returns the address of the leader that ask names. The address is not valid during an
// election.
func (w *route) namedLeader(ctx context.Context, ask func(context.Context) (uint64, error)) (at netip.AddrPort, answered bool) {
	id, err := ask(ctx)
	if err != nil || id == 0 {
		return at, err == nil
	}
	for _, m := range w.known() {
		if m.Raft == id {
			return m.RPC, true
		}
	}
	return at, false
}

// askServing asks the serving member for the leader's raft ID.
func (w *route) askServing(ctx context.Context) (uint64, error) {
	if up := w.up.Load(); up != nil {
		return up.Leader(ctx)
	}
	return 0, majority.ErrNoMember
}

// nextLeader waits until the serving member names another leader than the one at was. The driver calls
// it when that one has failed, so that it need not ask all members.
func (w *route) nextLeader(ctx context.Context, was netip.AddrPort) (netip.AddrPort, bool) {
	ctx, cancel := context.WithTimeout(ctx, majority.Timeout)
	defer cancel()
	for {
		at, answered := w.namedLeader(ctx, w.askServing)
		if at.IsValid() && at != was {
			return at, true
		}
		if !answered || !wait.Sleep(ctx, leadMost/2) {
			return netip.AddrPort{}, false
		}
	}
}

// dialLeader connects to the reported leader. If that member hangs, the others soon elect a new leader,
// and dialLeader then gives up.
func (w *route) dialLeader(ctx context.Context, at netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	var doubt sync.WaitGroup
	doubt.Go(func() {
		for wait.Sleep(ctx, leadMost) {
			if now, ok := w.findLeader(ctx, w.askServing); ok && now != at {
				cancel()
			}
		}
	})
	c, err := w.connect(ctx, at, false, nil)
	cancel()
	doubt.Wait()

	w.mu.Lock()
	defer w.mu.Unlock()
	w.refusal = (leadRefusal{})
	if errors.Is(err, bootstrap.ErrVersion) || errors.Is(err, bootstrap.ErrFull) {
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

// Reach returns nil if the node whose member leads answers. It uses the connection of the cluster RPC,
// which has the address and port that writes take.
func (w *route) Reach(ctx context.Context, ask func(context.Context) (uint64, error)) error {
	at, ok := w.findLeader(ctx, ask)
	if !ok {
		return errors.New("no leader is known")
	}
	answered := make(chan error, 1)
	go func() { // ends within leaderWait
		a, err := w.ask(ctx, at)
		if err == nil && (a.Runs == 0 || a.Runs != a.Leader) {
			err = fmt.Errorf("the member at %s is no longer the leader", at)
		}
		answered <- err
	}()
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// leadRefusal says that the leader refuses this node's writes.
type leadRefusal struct {
	by   netip.AddrPort // not valid if there is no refusal
	full bool           // the leader has too many served nodes; if false, it runs an older version
	at   time.Time
}

// refusedByLeader returns the last refusal, unless it is older than oldFor.
func (w *route) refusedByLeader() leadRefusal {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.refusal.at) > oldFor {
		return leadRefusal{}
	}
	return w.refusal
}

func (w *route) Look(ctx context.Context, anew bool) {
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
		at, ok := w.findLeader(ctx, w.askServing)
		w.looks.note(ok && at == l.To)
		anew = ok && at != l.To
		if anew {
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
// A leader with a slow disk would otherwise be asked ten times a second by each served node.
type looks struct {
	next  time.Time
	pause time.Duration
}

func (l *looks) note(same bool) {
	if !same || time.Since(l.next) > oldFor {
		l.pause = 0
	}
	l.next = time.Now().Add(max(l.pause, lookStep/2))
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
func (w *route) ask(ctx context.Context, at netip.AddrPort) (bootstrap.Answer, error) {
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
func (w *route) leader(ctx context.Context) (at netip.AddrPort, ok bool) {
	var late <-chan time.Time
	list := slices.DeleteFunc(w.known(), func(m env.MemberAt) bool { return w.isForeign(m.RPC) })
	answers := make(chan *bootstrap.Answer, len(list))
	for _, m := range list {
		go func() {
			a, err := w.ask(ctx, m.RPC)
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
		if a == nil || a.Leader == 0 || (best != nil && a.Term < best.Term) {
			continue
		}
		best = a
		if a.Runs == a.Leader {
			return a.Advertise.RPC, true
		}
	}
	if best == nil {
		return at, false
	}
	for _, e := range best.List {
		i := slices.IndexFunc(list, func(m env.MemberAt) bool { return e.ID == best.Leader && m.Node == e.Node })
		if i >= 0 {
			return list[i].RPC, true
		}
	}
	return at, false
}

// there asks the voters on the list, and reports whether all of them run and know a
// leader. The list itself comes from the leader's node, and may be seconds old.
func (w *route) there(ctx context.Context, list []bootstrap.ListEntry) bool {
	at := map[string]netip.AddrPort{}
	for _, m := range w.known() {
		at[m.Node] = m.RPC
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
