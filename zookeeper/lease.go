package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
)

// Each session has a lease, and only the store decides when that expires. The store deletes no znode, only the lease's
// key. The servers see that, and write the session's expiry into the log.

const (
	// clockMargin is kept between the time for which a client trusts its session, and the end of the lease.
	clockMargin = 500 * time.Millisecond

	// quorumCheckTTL is how long a quorum check serves further renewals. It is less than the second by which a lease
	// outlasts its session's timeout.
	quorumCheckTTL = 500 * time.Millisecond

	// spareLeaseTTL is how long the lease of a closed session waits for a new one.
	spareLeaseTTL = time.Second
)

// A lease is what a connection knows about the lease of its session.
type lease struct {
	id        int64
	ttl       time.Duration
	confirmed time.Time // the lease is confirmed to last for ttl from this time
}

// ttlFor returns the TTL of the lease for a session with that timeout: a second more, in whole seconds.
func ttlFor(timeout time.Duration) time.Duration {
	return (timeout + 2*time.Second - 1).Truncate(time.Second)
}

// covers reports whether a packet may be sent now. A client trusts its session for two thirds of the timeout after
// the last packet that it got, and holds its locks for that long. The lease must outlast that.
func (l lease) covers(now time.Time, timeout time.Duration) bool {
	return now.Add(timeout*2/3 + clockMargin).Before(l.confirmed.Add(l.ttl))
}

// bindLease makes a session end with its lease, which may be gone already.
func (s *server) bindLease(session *tree.Session) {
	if session == nil {
		return
	}
	if _, alive := s.leases[session.Lease]; alive {
		s.leases[session.Lease] = session.ID
	} else {
		s.urgent.add(&request{Item: tree.Expire(session.ID)})
	}
}

func (s *server) onLease(id int64, ended bool) {
	last := s.leases[id]
	if !ended {
		s.leases[id] = last
		return
	}
	delete(s.leases, id)
	s.bindLease(s.tree.Session(last))
}

// A spareLease is the lease of a session that its client has closed. Granting and revoking a lease takes four writes of
// the store, and the session itself only two. So the next session takes the lease over, if it comes soon. A late
// renewal for the former session does no harm, and a lease that is revoked is no spare any more.
type spareLease struct {
	lease
	since time.Time
}

// newLease returns a lease that no session has.
func (s *server) newLease(ctx context.Context, timeout time.Duration) (l lease, err error) {
	ttl := ttlFor(timeout)
	s.withLock(func() {
		fits := func(p spareLease) bool {
			_, alive := s.leases[p.id]
			return alive && p.ttl == ttl && time.Since(p.confirmed) < timeout/4
		}
		if i := slices.IndexFunc(s.spares, fits); i >= 0 {
			l = s.spares[i].lease
			s.spares = slices.Delete(s.spares, i, i+1)
		}
	})
	if l.id != 0 {
		return l, nil
	}
	ctx, start := space.Reserve(ctx), time.Now() // a client needs a session in order to delete
	granted, err := s.client.Grant(ctx, int64(ttl.Seconds()))
	if err == nil {
		_, err = s.client.Put(ctx, leaseKeys+hex(int64(granted.ID)), "", clientv3.WithLease(granted.ID))
	}
	if err != nil {
		return l, err
	}
	return lease{int64(granted.ID), ttl, start}, nil
}

// revokeSpares revokes the spare leases that no session has reused in time.
func (s *server) revokeSpares(now time.Time) {
	var old []spareLease
	for len(s.spares) > 0 && now.Sub(s.spares[0].since) >= spareLeaseTTL {
		old, s.spares = append(old, s.spares[0]), s.spares[1:]
	}
	if len(old) == 0 {
		return
	}
	s.spawn(func() {
		for _, p := range old {
			ctx, cancel := context.WithTimeout(s.ctx, p.ttl)
			_, _ = s.client.Revoke(ctx, clientv3.LeaseID(p.id)) // otherwise it expires
			cancel()
		}
	})
}

var errOldLeader = errors.New("a former leader has answered the renewal")

// renew extends a lease, and waits until the tree is current. It returns the time from which both are confirmed. It
// retries until ctx is done, or the lease is gone.
func (s *server) renew(ctx context.Context, id int64) (confirmed time.Time, err error) {
	for try := 0; ; try++ {
		check, err := s.renewOnce(ctx, try, id)
		if err == nil {
			if err := s.awaitRevision(ctx, check.revision, 0); err != nil {
				return confirmed, fmt.Errorf("this node's tree lags behind: %w", err)
			}
			return check.startedAt, nil
		}
		if errors.Is(err, rpctypes.ErrLeaseNotFound) || !wait.Backoff(ctx, try) {
			return confirmed, err
		}
	}
}

// renewOnce makes one attempt. A leader that was deposed, and does not know it yet, still answers renewals. The quorum
// check before the renewal returns the term of the true leader. Any later leader has given all leases their whole TTL
// since the check began.
func (s *server) renewOnce(ctx context.Context, try int, id int64) (*quorumCheck, error) {
	ctx, cancel := attemptContext(ctx, try)
	defer cancel()
	check, err := s.checkQuorum(ctx, try == 0) // a later attempt may need more time than a shared check has left
	if err != nil {
		return nil, err
	}
	term, err := s.keepAlive(ctx, id, try == 0)
	if err == nil && term < check.term {
		err = errOldLeader
	}
	return check, err
}

// A quorumCheck is one linearizable read, which the renewals of many sessions share.
type quorumCheck struct {
	startedAt time.Time
	done      chan struct{} // the fields below are valid once it is closed

	revision int64
	term     uint64
	err      error
}

// checkQuorum makes a quorum check. If share is set, it joins a check that has just begun, if there is one.
func (s *server) checkQuorum(ctx context.Context, share bool) (check *quorumCheck, err error) {
	s.withLock(func() {
		share = share && s.check != nil && time.Since(s.check.startedAt) < quorumCheckTTL
		if !share {
			s.check = &quorumCheck{startedAt: time.Now(), done: make(chan struct{})}
		}
		check = s.check
	})
	if !share {
		check.revision, check.term, check.err = s.linearizableRead(ctx)
		close(check.done)
	}
	select {
	case <-check.done:
		return check, check.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
