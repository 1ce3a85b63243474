package recipes

import (
	"context"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	maxRowsPerLease = 1000 // all are deleted in one transaction; the commit that fills a lease may exceed it

	// A row's lease outlasts its TTL by at least minTTLMargin, and at most by maxTTLMargin and a sixteenth.
	minTTLMargin = time.Second
	maxTTLMargin = 3 * time.Second
)

// A rowLeasePool shares leases between the rows that expire at about the same time. Nobody renews these leases, and
// they have nothing but rows and their fixed mark. A take-over and a restore recognize them by that, and keep them.
type rowLeasePool struct {
	once   sync.Once
	lock   wait.Mutex // held during a grant, so that concurrent commits share it
	leases []*rowLease
}

type rowLease struct {
	id      clientv3.LeaseID
	expires session.Instant // at the earliest
	counted int             // its rows at the last count
	puts    int             // since then; many of these rows may have moved on, or be deleted
}

func (l *rowLease) hasCapacity() bool { return l.counted+l.puts < maxRowsPerLease }

// chooseLease returns a lease for that many rows with that TTL. It never returns one of lost again.
func (p *rowLeasePool) chooseLease(ctx context.Context, c *Client, ttl time.Duration, rows int, lost []clientv3.LeaseID) (clientv3.LeaseID, error) {
	p.once.Do(func() { p.lock = wait.NewMutex() })
	unlock, err := p.lock.Lock(ctx, "a lease")
	if err != nil {
		return 0, err
	}
	defer unlock()
	now := c.engine.Clock.Now()
	p.leases = slices.DeleteFunc(p.leases, func(l *rowLease) bool { return l.expires < now || slices.Contains(lost, l.id) })
	var fitting []*rowLease
	for _, l := range p.leases {
		if margin := time.Duration(l.expires-now) - ttl; margin >= minTTLMargin && margin <= ttl/16+maxTTLMargin {
			fitting = append(fitting, l)
		}
	}
	if !slices.ContainsFunc(fitting, (*rowLease).hasCapacity) {
		recountRows(ctx, c, fitting)
	}
	if i := slices.IndexFunc(fitting, (*rowLease).hasCapacity); i >= 0 {
		fitting[i].puts += rows
		return fitting[i].id, nil
	}
	// In the middle of the margin, a lease also serves the following TTLs if they are shorter.
	l, err := grantRowLease(ctx, c, (ttl + ttl/32 + maxTTLMargin).Truncate(time.Second))
	if err != nil {
		return 0, err
	}
	l.puts = rows
	p.leases = append(p.leases, l)
	return l.id, nil
}

// recountRows counts the rows of leases that seem full, so that their number follows the live rows and not the puts. It
// does so only after enough puts to spread its cost. After an error the remaining leases still count as full.
func recountRows(ctx context.Context, c *Client, leases []*rowLease) {
	puts := 0
	for _, l := range leases {
		puts += l.puts
	}
	if puts < len(leases)*maxRowsPerLease/2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, session.RequestTimeout)
	defer cancel()
	for _, l := range leases {
		r, err := c.engine.Etcd.TimeToLive(ctx, l.id, clientv3.WithAttachedKeys())
		if err != nil {
			return
		}
		l.counted, l.puts = len(r.Keys), 0
	}
}

func grantRowLease(ctx context.Context, c *Client, ttl time.Duration) (*rowLease, error) {
	l := &rowLease{}
	return l, retryGrant(ctx, c)(func(ctx context.Context) error {
		l.expires = c.engine.Clock.Now() + session.Instant(ttl)
		r, err := c.engine.Etcd.Grant(space.WithCause(ctx), int64(ttl/time.Second)) // if the response is lost, the lease expires by itself
		if err != nil {
			return err
		}
		l.id = r.ID
		return c.writePath.markLease(ctx, r.ID, ttl, true)
	})
}
