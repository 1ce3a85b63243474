package embed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/quorate/quorate/internal/wait"
)

const trialTTL = 10 * time.Minute

// grant grants a lease on member 0, after making it the leader.
func (c *trialCluster) grant(ctx context.Context, ttl time.Duration) (lease.LeaseID, error) {
	if err := c.lead(ctx, 0); err != nil {
		return 0, err
	}
	r, err := c.members[0].Client().Grant(ctx, int64(ttl/time.Second))
	if err != nil {
		return 0, err
	}
	return lease.LeaseID(r.ID), nil
}

func (c *trialCluster) leaseExists(id lease.LeaseID) bool {
	return c.members[0].private.Lessor.Lookup(id) != nil
}

// checkRemaining checks that a lease's remaining time shows its last renewal, and that no member keeps an expiry time
// from an earlier term.
func (c *trialCluster) checkRemaining(ctx context.Context) error {
	id, err := c.grant(ctx, trialTTL)
	if err != nil {
		return err
	}
	const pause = 200 * time.Millisecond
	wait.Sleep(ctx, pause)
	renewed := time.Now()
	if _, err := c.members[0].Client().KeepAliveOnce(ctx, clientv3.LeaseID(id)); err != nil {
		return err
	}
	wait.Sleep(ctx, pause)
	l := c.members[0].private.Lessor.Lookup(id)
	if l == nil {
		return errors.New("the lessor does not know a lease that it has granted")
	}
	if age := trialTTL - l.Remaining(); age < pause || age > time.Since(renewed) {
		return fmt.Errorf("%v after a renewal, its age seems to be %v", time.Since(renewed), age)
	}
	transferred := time.Now()
	if err := c.lead(ctx, 1); err != nil {
		return err
	}
	if next := c.members[1].private.Lessor.Lookup(id); next == nil || next.Remaining() < trialTTL-time.Since(transferred) {
		return errors.New("a new leader does not give a lease its whole TTL")
	}
	return pollTrial(ctx, "a former leader keeps its expiry times", func(context.Context) bool { return l.Demoted() && l.Remaining() > trialTTL })
}

// checkOldTerm checks that raft drops a revocation from an earlier term, and takes one from the current term.
func (c *trialCluster) checkOldTerm(ctx context.Context) error {
	stale, staleErr := c.grant(ctx, trialTTL)
	current, err := c.grant(ctx, trialTTL)
	expirer := c.members[0].expirer
	old, _ := expirer.LeaderTerm()
	if err := errors.Join(staleErr, err, c.lead(ctx, 1), c.lead(ctx, 0), expirer.RevokeInTerm(ctx, old, []lease.LeaseID{stale})); err != nil {
		return err
	}
	err = pollTrial(ctx, "a revocation in the current term has no effect", func(ctx context.Context) bool {
		term, leads := expirer.LeaderTerm()
		return leads && expirer.RevokeInTerm(ctx, term, []lease.LeaseID{current}) == nil && !c.leaseExists(current)
	})
	if err == nil && !c.leaseExists(stale) {
		return errors.New("a revocation from an earlier term has taken effect")
	}
	return err
}

// checkExpiryChannel checks that expired leases arrive on the diverted channel, and that etcd does not revoke them by
// other means. The member expires no lease afterwards.
func (c *trialCluster) checkExpiryChannel(ctx context.Context) error {
	expired := c.members[0].private.Expired.Divert()
	id, err := c.grant(ctx, time.Second)
	if err != nil {
		return err
	}
	err = pollTrial(ctx, "an expired lease is not reported", func(ctx context.Context) bool {
		select {
		case listed := <-expired:
			return slices.ContainsFunc(listed, func(l *lease.Lease) bool { return l.ID == id })
		case <-ctx.Done():
			return false
		}
	})
	if err == nil && wait.Sleep(ctx, time.Second) && !c.leaseExists(id) {
		return errors.New("etcd revokes expired leases itself")
	}
	return err
}
