package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

const (
	loopPeriod = time.Second
	loopLimit  = 15 * time.Second // a state loop that has not run for this long is stuck
)

// run is the state loop: it turns what the member does into events, renews certificates, and ends
// the node when the member ends. Healthy checks its beat, for the process's watchdog.
func (n *Core) run(ctx context.Context) {
	t := time.NewTicker(loopPeriod)
	defer t.Stop()
	n.monitor.pulse.begin()
	n.monitor.reporter.Begin()
	var served *embed.Member
	alarmed := false
	for {
		n.monitor.beat()
		n.monitor.pulse.wake()
		if cause := n.Runner.died.Load(); cause != nil {
			n.memberDied(ctx, *cause)
			return
		}
		m, exchanged := n.Runner.Current()
		if m != served { // free the former member's memory before the next member loads its data
			n.settled.CompareAndSwap(served, nil)
			served = nil
		}
		var led, ready, dead, rounds, lost <-chan struct{}
		if m != nil {
			// Get the channels before reading the status, so that no change is missed.
			led, dead = m.LeaderChanged(), m.Done()
		}
		if n.Cluster() != nil {
			rounds = n.Cluster().Driver.Changed()
			if m != nil {
				lost = m.PeerLost()
			}
		}
		n.monitor.watchLeader(m)
		f := n.Facts()
		f.SilenceTimeout = diagnosis.MissingGrace
		n.monitor.served.Note(n.ID(), f.Name, f.Peers, f.Now)
		now := n.StatusOf(f)
		n.monitor.names.Learn(f, now)
		n.share(ctx, f, now)
		n.monitor.reporter.Round(f, now)
		if m != nil && m != served {
			ready = n.Runner.Ready()
			if wait.Closed(ready) {
				ready = nil // if the driver has not yet recorded that the member is ready, its next round wakes the loop
				if n.noted() {
					served = m
					n.Events.Add(events.Event{Type: "ready", Text: "the node is serving"})
					n.loop.Go(func() { n.finishStart(ctx, m) })
					n.loop.Go(func() { n.awaitSettled(ctx, m) })
				}
			}
		}
		n.monitor.pulse.rest(now)
		select {
		case <-ctx.Done():
			return
		case <-dead:
			if again := n.Member(); again != m || m.Err() == nil {
				continue // the member was stopped on purpose
			}
			if n.Cluster() != nil && errors.Is(m.Err(), embed.ErrRemoved) {
				n.Events.Add(events.Event{Type: "removed", Text: "this node was removed from the member list; calls block until it rejoins"})
				n.Runner.lose(m)
				n.Cluster().Driver.Hurry()
				continue
			}
			if n.Cluster() != nil && errors.Is(m.Err(), embed.ErrDamaged) && n.awaitVerdict(ctx, exchanged) {
				continue
			}
			n.memberDied(ctx, m.Err())
			return
		case <-ready:
		case <-led:
			if n.Cluster() != nil {
				n.Cluster().Driver.Hurry() // a new leader must find out which members are up to date
			}
		case <-exchanged:
		case <-rounds:
		case <-lost:
			n.Cluster().Driver.Hurry() // to see which nodes still answer
		case <-t.C:
			if now.InDoubt() || (n.Cluster() != nil && n.Runner.Alarmed() != alarmed) {
				alarmed = n.Runner.Alarmed()
				n.Cluster().Driver.Hurry()
			}
			if n.Identity.Renew() {
				n.Events.Add(events.Event{Type: "cert_renewed", Text: "this member's certificates were renewed, valid until " + n.Identity.Current().End.UTC().Format(time.RFC3339)})
			}
			n.followAddress()
		}
	}
}

// memberDied ends the node, so that its program is restarted.
func (n *Core) memberDied(ctx context.Context, cause error) {
	n.owner.End(n.withAdvice(cause))
	n.monitor.reporter.Report(n.Status())
	n.Events.Add(events.Event{Type: "stopped", Text: fmt.Sprintf("the member exited: %v", n.Err())})
	n.closeClients(ctx) // otherwise their callers would wait for ever; callbacks may run until Close
}

// fatal tells the program that the member has died. A removed member is not reported, because its
// node keeps running. Nor is a damaged one that can heal.
func (n *Core) fatal(err error) {
	if n.cfg.OnFatal != nil && !errors.Is(err, embed.ErrRemoved) && !n.standsAside(err) {
		n.cfg.OnFatal(err)
	}
}

// noted reports whether the state file says that the member is part of a quorum. The event "ready"
// comes only then, so that the events are in order.
func (n *Core) noted() bool {
	return n.Cluster() == nil || n.Cluster().Driver.Status().State.Member
}

// A member that dies with embed.ErrDamaged may have run on an old copy of its disk. A leader's
// first message kills such a member, perhaps before the other nodes could be asked. So the node
// waits for their answers before it ends. If they know that the disk is old, the node keeps running
// in the phase Blocked, and reports the cause.
const (
	verdictWait  = 3 * time.Second        // the shortest wait
	verdictMost  = 10 * time.Second       // the longest wait, if no node answers
	verdictEvery = 100 * time.Millisecond // the pause between two checks of the answers
)

// unblamed reports whether the node may stop waiting: the other nodes were asked after the member
// died and their answers have not blocked this node, or verdictMost has passed.
func (n *Core) unblamed(died time.Time) bool {
	age := time.Since(died)
	if n.Runner.Damage() != "" { // the driver is about to block this node
		return false
	}
	if age < verdictWait || age > verdictMost {
		return age > verdictMost
	}
	s := n.Cluster().Driver.Status()
	return s.Asked.After(died) && slices.ContainsFunc(s.Nodes, func(x bootstrap.NodeStatus) bool { return x.RPC })
}

// awaitVerdict waits to see whether the driver blocks this node, whose member has died.
func (n *Core) awaitVerdict(ctx context.Context, exchanged <-chan struct{}) (blocked bool) {
	died := time.Now()
	n.Cluster().Driver.Hurry()
	t := time.NewTicker(verdictEvery)
	defer t.Stop()
	for {
		select {
		case <-exchanged:
			return true
		case <-ctx.Done():
			return false
		case <-t.C:
			if n.unblamed(died) {
				return false
			}
		}
	}
}

// Healthy returns nil while the state loop runs, and the member answers a read from its own disk.
func (n *Core) Healthy(ctx context.Context) error {
	if wait.Closed(n.Done()) { // the state loop has ended too
		return cmp.Or(n.Err(), recipes.ErrClosed)
	}
	if n.Restarting() { // each step of a restart has its own timeout
		return nil
	}
	if age := n.monitor.loopAge(); age > loopLimit {
		return fmt.Errorf("check health: the state loop has been stuck for %v", age.Round(time.Second))
	}
	if m := n.Member(); m != nil {
		if err := m.Answers(ctx); err != nil {
			if again := n.Member(); again != m {
				return nil // the member was stopped meanwhile
			}
			return fmt.Errorf("check health: read from this member: %w", err)
		}
	}
	return nil
}

// Leaderless returns how long the member has known no leader; 0 if it knows one.
func (n *Core) Leaderless() time.Duration { return n.monitor.leaderless.For() }

// followAddress restarts the node in-process if its machine has a new address. The process keeps
// its locks if the node reaches the other nodes again within the TTL.
func (n *Core) followAddress() {
	if !n.address.Moved() {
		return
	}
	old := n.Cluster()
	n.ChangeLater(env.Change{Why: "this machine's address is " + n.address.Next().String() + " now", Check: func() error {
		if n.Cluster() != old {
			return errRestarted
		}
		return nil
	}}, nil)
}

// errRestarted cancels a Change because another one has already done its work.
var errRestarted = errors.New("the node has restarted in the meantime")
