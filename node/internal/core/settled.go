package core

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

const (
	minSettledBackoff = 50 * time.Millisecond
	maxSettledBackoff = 3 * time.Second
)

// Settled waits until the node is ready, and has its final role and its files.
func (c *Core) Settled(ctx context.Context) error {
	if err := c.Ready(ctx); err != nil {
		return err
	}
	for backoff := minSettledBackoff; ; {
		m, memberChanged := c.Runner.Current()
		if (m != nil && c.settled.Load() == m) || c.SawVoters.Load() {
			return c.Files.awaitSettled(ctx)
		}
		if m == nil { // back off: many nodes may be waiting, and all ask the same node
			c.PollPeers(ctx, time.Now(), refreshTimeout)
			backoff = min(2*backoff, maxSettledBackoff)
		} else {
			backoff = minSettledBackoff
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for this node's final role in the cluster: %s: %w", c.Facts().UnsettledReason(), context.Cause(ctx))
		case <-c.Ctx.Done():
			return context.Cause(c.Ctx)
		case <-memberChanged:
		case <-time.After(backoff):
		}
	}
}

// awaitSettled waits until the member m is settled (see isSettled), and records that for as long as m
// runs.
func (c *Core) awaitSettled(ctx context.Context, m *embed.Member) {
	for backoff := minSettledBackoff; !c.isSettled(ctx, m); backoff = min(2*backoff, maxSettledBackoff) {
		select {
		case <-ctx.Done():
			return
		case <-m.Done():
			return
		case <-time.After(backoff):
		}
	}
	c.settled.Store(m)
}

// isSettled reports whether the cluster could now lose another machine. For a voter that started
// with its data, it is enough that the call m.List succeeds: that read is linearizable, so the
// voter has caught up.
func (c *Core) isSettled(ctx context.Context, m *embed.Member) bool {
	members, err := m.List(ctx)
	if err != nil {
		return false
	}
	if c.Cluster() == nil {
		return true
	}
	list := env.Entries(members)
	self := slices.IndexFunc(list, func(e rules.ListEntry) bool { return uint64(e.ID) == m.Status().ID })
	switch {
	case self < 0:
		return false
	case !list[self].Learner && !c.Runner.joinedEmpty.Load():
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
	c.PollPeers(ctx, time.Now(), refreshTimeout)
	f := c.Facts()
	if f.Driver == nil {
		return false // a restart has begun
	}
	showsSelf := func(e rules.ListEntry) bool {
		return e.ID == list[self].ID && e.Learner == list[self].Learner && e.URL == list[self].URL
	}
	if !slices.ContainsFunc(env.Entries(f.List), showsSelf) {
		return false // Status is a moment behind, and does not show the new vote yet
	}
	if own := c.Config().Voters; want == 0 && env.PeersVoterTarget(*f.Driver) == own {
		want = own // the leader is about to store that number, if more machines have formed the cluster
	}
	reported, _ := f.ReportedMembers()
	for i := range list { // the leader's node says which members are up to date
		list[i].UpToDate = slices.ContainsFunc(reported, func(e rules.ListEntry) bool { return e.ID == list[i].ID && e.UpToDate })
	}
	return rules.SafeToContinue(list, list[self].ID, want)
}

// CaughtUp reports whether m is running and has reached quorum since its start. It has then replayed its WAL, so each
// further change of its revision is a new write.
func (c *Core) CaughtUp(m *embed.Member) bool {
	ready := c.Runner.Ready()
	current := c.Member()
	return m != nil && m == current && wait.Closed(ready)
}
