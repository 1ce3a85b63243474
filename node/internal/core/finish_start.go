package core

import (
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

// finishStart waits for quorum, and then does the steps of a start that need quorum. It revokes the
// leases that a killed process of this node left, and corrects this member's peer URL.
func (c *Core) finishStart(ctx context.Context, m *embed.Member) {
	if err := c.Ready(ctx); err != nil {
		return
	}
	c.RevokeInherited(ctx)
	if c.Cluster() != nil {
		c.loop.Go(func() { c.watchMembersKeys(ctx, m) })
		if err := c.deleteExpiredData(m); err != nil {
			c.Log.Warn("remove the retained data, which this node no longer needs: the next start retries", "err", err)
		}
	}
	c.publishAddress(ctx, m)
}

// watchMembersKeys wakes the driver when a key below env.MembersKeys changes, so that a request need not
// wait for the driver's next round.
func (c *Core) watchMembersKeys(ctx context.Context, m *embed.Member) {
	for range m.Client().Watch(ctx, env.MembersKeys, clientv3.WithPrefix()) { // the watch ends with the member
		c.Cluster().Driver.PollNow()
	}
}

// publishAddress corrects the member's peer URL in etcd's list if it has changed.
// The URL changes when another program has taken a single node's port, or the machine has a new
// address. Until the URL is corrected, the others cannot dial this member. But this member dials
// them, which is enough for raft.
func (c *Core) publishAddress(ctx context.Context, m *embed.Member) {
	self := m.Status().ID
	url := address.PeerURL(c.state.Ports.Raft)
	if c.Cluster() != nil {
		url = c.Cluster().Own.PeerURL
	}
	for _, mi := range m.Members() {
		if mi.ID != self || (len(mi.PeerURLs) == 1 && mi.PeerURLs[0] == url) {
			continue
		}
		err := retryWrite(ctx, func(ctx context.Context) error {
			err := m.SetPeerURL(ctx, uniquePeerURL(m, url))
			if err != nil {
				<-ctx.Done() // wait before the retry: another member may still be listed with this address
			}
			return err
		})
		if err != nil {
			if ctx.Err() == nil {
				c.Log.Warn("publish this member's address: the next start retries", "url", url, "err", err)
			}
			continue
		}
		c.Events.Add(events.Event{Type: "address_changed", Text: "the others reach this member at " + url + " now"})
	}
}

// RevokeInherited frees what a killed process of this node held.
func (c *Core) RevokeInherited(ctx context.Context) {
	if c.Runner.staleDisk.Load() { // the process that wrote the list may live, on another copy of this disk
		c.Clients.leases.ForgetInherited()
	}
	old := c.Clients.leases.Inherited()
	if len(old) == 0 {
		return
	}
	err := retryWrite(ctx, func(ctx context.Context) error { return recipes.RevokeLeases(ctx, c.Etcd(), old) })
	switch {
	case err == nil:
		c.Clients.leases.ForgetInherited()
		c.Log.Info("revoked leases of the previous run", "leases", len(old))
	case ctx.Err() == nil: // otherwise the next start revokes them
		c.Log.Warn("revoke leases of the previous run: they will expire within their TTL", "err", err)
	}
}

const maxWriteAttempts = 5

// retryWrite retries an idempotent write, because a proposal can get lost between members.
func retryWrite(ctx context.Context, write func(context.Context) error) (err error) {
	for range maxWriteAttempts {
		try, cancel := context.WithTimeout(ctx, env.WriteTimeout)
		err = write(try)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

// uniquePeerURL returns url, or an equivalent spelling if etcd still lists url for another member.
func uniquePeerURL(m *embed.Member, url string) string {
	self := m.Status().ID
	if slices.ContainsFunc(m.Members(), func(x embed.MemberInfo) bool { return x.ID != self && slices.Contains(x.PeerURLs, url) }) {
		return rules.Respell(url)
	}
	return url
}

// revokePeerLeases revokes the leases of another node's process that has exited.
func (c *Core) revokePeerLeases(ctx context.Context, notice rpc.ExitNotice) error {
	if c.Phase() != diagnosis.Running {
		return errors.New("this node is starting, or closed")
	}
	for {
		try, cancel := context.WithTimeout(ctx, env.WriteTimeout)
		err := recipes.RevokeLeases(try, c.Etcd(), notice.Leases)
		cancel()
		if err == nil {
			c.Log.Info("revoked the leases of a process that has exited", "node", notice.Node, "leases", notice.Leases)
			return nil
		}
		if !c.Sleep(ctx, 10*time.Millisecond) { // perhaps there is no raft leader yet
			return err
		}
	}
}
