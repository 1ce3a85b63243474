package core

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/env"
)

// A member holds movingKey while it restarts at another address. The lease is never renewed, so a member that dies
// delays the others by movingTTL.
const (
	movingKey   = "/quorate/v1/sys/moving"
	movingTTL   = 15 * time.Second
	turnTimeout = 3 * time.Second
)

// restartOnAddressChange restarts the node in-process if it should advertise another address. The process keeps
// its locks if the node reaches the other nodes again within the TTL.
func (c *Core) restartOnAddressChange(ctx context.Context, quorum bool) {
	isMember := c.Member() != nil
	var endTurn func(error)
	mayMove := func() (ok bool) {
		if !isMember || !quorum {
			return true
		}
		endTurn, ok = takeTurn(ctx, c.Ctx, c.Etcd(), c.Ready)
		return ok
	}
	if !c.address.DetectChange(isMember, mayMove) {
		return
	}
	old := c.Cluster()
	c.ChangeAsync(env.Change{Why: "this machine's address is " + c.address.Next().String() + " now", Check: func() error {
		if c.Cluster() != old {
			return errRestarted
		}
		return nil
	}}, endTurn)
}

// takeTurn returns false while another member moves: restarting together pauses the cluster for long enough to fail
// calls. An error lets the node move, since the move may be what restores quorum. Call end, unless it is nil, after the
// restart, which cancels ctx but not lifetime.
func takeTurn(ctx, lifetime context.Context, etcd *clientv3.Client, ready func(context.Context) error) (end func(error), ok bool) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	lease, err := etcd.Grant(ctx, int64(movingTTL.Seconds()))
	if err != nil {
		return nil, true
	}
	absent := clientv3.Compare(clientv3.CreateRevision(movingKey), "=", 0)
	r, err := etcd.Txn(ctx).If(absent).Then(clientv3.OpPut(movingKey, "", clientv3.WithLease(lease.ID))).Commit()
	if err == nil && !r.Succeeded {
		_, _ = etcd.Revoke(ctx, lease.ID) // or else it expires
		return nil, false
	}
	return func(error) {
		ctx, cancel := context.WithTimeout(lifetime, movingTTL)
		defer cancel()
		if ready(ctx) == nil { // a revocation would be dropped until the raft streams are open again
			own := clientv3.Compare(clientv3.LeaseValue(movingKey), "=", lease.ID)
			_, _ = etcd.Txn(ctx).If(own).Then(clientv3.OpDelete(movingKey)).Commit()
		}
	}, true
}
