package core

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

// The first and the longest pause between two checks whether the member is settled; see
// node.Node.Settled.
const (
	settledFirst = 50 * time.Millisecond
	settledMost  = 3 * time.Second
)

// Settled waits until the node is ready, and has its final role and its files.
func (n *Core) Settled(ctx context.Context) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	for pause := settledFirst; ; {
		m, exchanged := n.Runner.Current()
		if (m != nil && n.settled.Load() == m) || n.SawVoters.Load() {
			return n.Files.settled(ctx)
		}
		if m == nil { // back off: many nodes may be waiting, and all ask the same node
			n.AskOthers(ctx, time.Now(), refreshWait)
			pause = min(2*pause, settledMost)
		} else {
			pause = settledFirst
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for this node's final role in the cluster: %s: %w", n.Facts().Unsettled(), context.Cause(ctx))
		case <-n.Life.Done():
			return context.Cause(n.Life)
		case <-exchanged:
		case <-time.After(pause):
		}
	}
}

// awaitSettled waits until the member m is settled (see isSettled), and records that for as long as m
// runs.
func (n *Core) awaitSettled(ctx context.Context, m *embed.Member) {
	for pause := settledFirst; !n.isSettled(ctx, m); pause = min(2*pause, settledMost) {
		select {
		case <-ctx.Done():
			return
		case <-m.Done():
			return
		case <-time.After(pause):
		}
	}
	n.settled.Store(m)
}

// isSettled reports whether the cluster could now lose another machine. For a voter that started
// with its data, it is enough that the call m.List succeeds: that read is linearizable, so the
// voter has caught up.
func (n *Core) isSettled(ctx context.Context, m *embed.Member) bool {
	members, err := m.List(ctx)
	if err != nil {
		return false
	}
	if n.Cluster() == nil {
		return true
	}
	list := env.Entries(members)
	self := slices.IndexFunc(list, func(e bootstrap.ListEntry) bool { return uint64(e.ID) == m.Status().ID })
	switch {
	case self < 0:
		return false
	case !list[self].Learner && !n.Runner.empty.Load():
		return true
	}
	r, err := m.Client().Get(ctx, env.VotersKey)
	if err != nil {
		return false
	}
	want := 0
	if len(r.Kvs) > 0 {
		want, _ = strconv.Atoi(string(r.Kvs[0].Value)) // a value that is not a number counts as unset
	}
	n.AskOthers(ctx, time.Now(), refreshWait)
	f := n.Facts()
	if f.Driver == nil {
		return false // a restart has begun
	}
	if !slices.Contains(env.Entries(f.List), list[self]) {
		return false // Status is a moment behind, and does not show the new vote yet
	}
	if own := n.Config().Voters; want == 0 && env.WantedByOthers(*f.Driver) == own {
		want = own // the leader is about to store that number, if more machines have formed the cluster
	}
	reported, _ := f.Reported()
	for i := range list { // the leader's node says which members are up to date
		list[i].Near = slices.ContainsFunc(reported, func(e bootstrap.ListEntry) bool { return e.ID == list[i].ID && e.Near })
	}
	return bootstrap.SafeToGoOn(list, list[self].ID, want)
}

// CaughtUp reports whether m runs and has heard a majority since its start. It has then replayed its log,
// so each further change of its revision is a new write.
func (n *Core) CaughtUp(m *embed.Member) bool {
	ready := n.Runner.Ready()
	now := n.Member()
	return m != nil && m == now && wait.Closed(ready)
}
