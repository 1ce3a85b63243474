package expiry

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/features"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/quorate/quorate/internal/leasemark"
	"github.com/quorate/quorate/internal/wait"
)

// The leader revokes a lease that has a mark (package leasemark) when its last renewal is as old as the mark's TTL.
// Every renewal reaches the lessor, which sets the expiry to now plus the granted TTL. So the granted TTL minus the
// remaining time is the age of the last renewal, and renewals need not be intercepted.
//
// etcd still accepts a renewal between this decision and the revocation. The owner's deadline has passed
// by then, and it has promised to ignore such a renewal.

const (
	minMarkPollInterval = 2 * time.Millisecond
	markRetryInterval   = 100 * time.Millisecond // raft drops proposals during a leadership transfer
)

// markedLeases caches the marks in the store. A missing mark only makes a lease expire later.
type markedLeases struct {
	expirer *Expirer
	marks   map[string]*markedLease // by the key of the mark; without the fixed ones
	fixed   fixedLeases
}

type markedLease struct {
	leasemark.Mark
	proposed time.Time // when its revocation was last proposed
}

// startMarked opens the watch on the marks, and starts the task that expires marked leases.
func (e *Expirer) startMarked(ctx context.Context, tasks *sync.WaitGroup) {
	// After a checkpoint, a lease's remaining time does not reveal its last renewal.
	if e.private.Raft == nil || e.private.Lessor == nil || e.srv.FeatureEnabled(features.LeaseCheckpoint) {
		return
	}
	ls := &markedLeases{expirer: e}
	stream := e.watchMarks(ctx)
	tasks.Go(func() {
		for ; ; stream = e.watchMarks(ctx) {
			ls.run(ctx, stream.Chan())
			stream.Close()
			if !wait.Sleep(ctx, markRetryInterval) {
				return
			}
		}
	})
}

func (e *Expirer) watchMarks(ctx context.Context) mvcc.WatchStream {
	stream := e.srv.Watchable().NewWatchStream()
	if _, err := stream.Watch(ctx, 0, []byte(leasemark.Root), []byte(clientv3.GetPrefixRangeEnd(leasemark.Root)), 0); err != nil {
		e.log.Warn("short leases expire late: their marks cannot be watched", "err", err)
	}
	return stream
}

// run loads the marks, keeps them up to date, and expires their leases. It returns when the watch is lost.
func (ls *markedLeases) run(ctx context.Context, changes <-chan mvcc.WatchResponse) {
	e := ls.expirer
	all, err := e.member.Client().Get(ctx, leasemark.Root, clientv3.WithPrefix(), clientv3.WithSerializable())
	if err != nil {
		return
	}
	ls.marks, ls.fixed.marks = map[string]*markedLease{}, map[string]fixedLease{}
	e.shortLeases.Store(0)
	for _, kv := range all.Kvs {
		ls.update(kv)
	}
	var pollFixed <-chan time.Time
	for {
		if pollFixed == nil && len(ls.fixed.marks) > 0 {
			pollFixed = time.After(fixedPollInterval)
		}
		elected := e.srv.FirstCommitInTermNotify()
		select {
		case <-pollFixed:
			pollFixed = nil
			ls.fixed.expire(ctx, e)
		case <-ls.expire(ctx):
		case <-elected:
		case r := <-changes:
			mvcc.ReportEventReceived(len(r.Events))
			if r.CompactRevision != 0 {
				return
			}
			for _, event := range r.Events {
				ls.update(event.Kv)
			}
		case <-ctx.Done():
			return
		}
	}
}

// update applies a key's new state to the cache. A deleted key has no lease, so it does not parse as a mark.
func (ls *markedLeases) update(kv *mvccpb.KeyValue) {
	if old := ls.marks[string(kv.Key)]; old != nil {
		ls.countShort(old.Mark, -1)
	}
	delete(ls.marks, string(kv.Key))
	delete(ls.fixed.marks, string(kv.Key))
	switch mark, ok := leasemark.Parse(kv.Key, kv.Value, kv.Lease); {
	case string(kv.Key) == agesKey:
		ls.fixed.ages.merge(kv, time.Now())
	case ok && mark.Fixed:
		ls.fixed.add(kv, mark)
	case ok:
		ls.marks[string(kv.Key)] = &markedLease{Mark: mark}
		ls.countShort(mark, 1)
	}
}

// countShort adjusts the number of short leases by n, if mark is for one.
func (ls *markedLeases) countShort(mark leasemark.Mark, n int64) {
	if isShortTTL(mark.TTL, ls.expirer.election) {
		ls.expirer.shortLeases.Add(n)
	}
}

// expire revokes the expired leases, and returns a timer for the next check: nil on a follower, or without marks.
// It reads the term first, for the reason given at filterExpired.
func (ls *markedLeases) expire(ctx context.Context) (again <-chan time.Time) {
	if len(ls.marks) == 0 {
		return nil
	}
	e := ls.expirer
	term, leads := e.LeaderTerm()
	if !leads {
		return nil
	}
	var expired []lease.LeaseID
	next := time.Hour
	for key, l := range ls.marks {
		left := max(e.remainingTTL(key, l.Mark), markRetryInterval-time.Since(l.proposed))
		if left <= 0 {
			expired = append(expired, lease.LeaseID(l.Lease))
			l.proposed = time.Now()
			left = markRetryInterval
		}
		next = min(next, left)
	}
	e.revokeExpired(ctx, term, expired)
	return time.After(max(next, minMarkPollInterval))
}

// isMarked reports whether the lease still has the mark. The cache may be stale, and a client may have reused the ID
// of a revoked lease.
func (e *Expirer) isMarked(key string, mark leasemark.Mark) bool {
	return e.private.Lessor.GetLease(lease.LeaseItem{Key: key}) == lease.LeaseID(mark.Lease)
}

// remainingTTL returns the minimum time until a marked lease may expire.
func (e *Expirer) remainingTTL(key string, mark leasemark.Mark) time.Duration {
	id := lease.LeaseID(mark.Lease)
	l := e.private.Lessor.Lookup(id)
	if l == nil || !e.isMarked(key, mark) {
		return mark.TTL
	}
	granted, remaining := time.Duration(l.TTL())*time.Second, l.Remaining()
	switch {
	case l.Demoted(): // this member has not yet applied the log of earlier terms
		return minMarkPollInterval
	case remaining > granted:
		// A new leader adds an election timeout, for owners that trust a keep-alive alone. A renewal takes
		// that away, and restarts the TTL. That is enough: each renewal that an owner counts from an
		// earlier term followed a read on a majority, and so was sent before this member was elected.
		_, _ = e.private.Lessor.Renew(id) // if it fails, the member does not lead any more
		return mark.TTL
	}
	return mark.TTL - (granted - remaining)
}

// isShortTTL reports whether a lease with that TTL may expire during raft's slowest election.
func isShortTTL(ttl, election time.Duration) bool { return ttl < 4*election }
