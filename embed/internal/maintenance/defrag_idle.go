package maintenance

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The database file never shrinks by itself. After a large delete it wastes disk space, and snapshots carry its free
// pages too. So a member defragments a file that is mostly empty. That blocks the member, so only one defragments at a
// time, and a leader first transfers leadership.

const (
	minDefragGain     = 64 << 20       // bytes to be freed, which must also be half of the file
	minDefragInterval = 24 * time.Hour // a file that grows again is needed at that size
	quickDefragBytes  = 8 << 20        // with this much in use, a member is blocked for far less than a TTL

	// A file must have been mostly empty for this long. The leader waits longer, so that it transfers leadership to a
	// member that has already defragmented.
	followerDefragDelay = 10 * time.Second
	leaderDefragDelay   = time.Minute

	// defragLockKey is the cluster-wide defragmentation lock. Its lease expires if the holder dies.
	defragLockKey = "/quorate/v1/sys/shrink"
	defragLockTTL = 600 // seconds
)

// A fileSample is the input of idlePolicy.
type fileSample struct {
	at          time.Time
	size, inUse int64
	justStarted bool
	leader      bool
	voters      int
	connected   bool // to all other voters
}

type defragAction int

const (
	skipDefrag defragAction = iota
	defragNow
	defragWithLock
	yieldFirst
)

// idlePolicy decides when to defragment a file that is below the quota. It reads no clock.
type idlePolicy struct {
	dueSince   time.Time // since when defragmenting has been worthwhile; zero if it is not
	lastDefrag time.Time
}

func (p *idlePolicy) decide(f fileSample) defragAction {
	if f.size-f.inUse < minDefragGain || f.inUse > f.size/2 {
		p.dueSince = time.Time{}
		return skipDefrag
	}
	if p.dueSince.IsZero() {
		p.dueSince = f.at
	}
	waited := f.at.Sub(p.dueSince)
	switch {
	case !p.lastDefrag.IsZero() && f.at.Sub(p.lastDefrag) < minDefragInterval:
	case f.leader && f.voters == 1: // nobody else can serve meanwhile
		if f.justStarted || (f.inUse <= quickDefragBytes && waited >= followerDefragDelay) {
			return defragNow
		}
	case !f.connected:
	case f.leader && waited >= leaderDefragDelay:
		return yieldFirst
	case !f.leader && waited >= followerDefragDelay:
		return defragWithLock
	}
	return skipDefrag
}

// maybeDefragment does what p decides.
func (m *Maintainer) maybeDefragment(ctx context.Context, p *idlePolicy, justStarted bool) error {
	sample := m.member.Sample()
	step := p.decide(fileSample{
		at:          time.Now(),
		size:        sample.DBSize,
		inUse:       sample.DBInUse,
		justStarted: justStarted,
		leader:      m.srv.Leader() == m.srv.MemberID(),
		voters:      sample.Voters,
		connected:   m.member.ConnectedToVoters(),
	})
	switch step {
	case skipDefrag:
		return nil
	case yieldFirst:
		m.member.RequestStepDown("it is about to defragment its database")
		return nil
	case defragWithLock:
		unlock, err := m.TryLockDefrag(ctx)
		if unlock == nil {
			return err
		}
		defer unlock()
		if m.srv.Leader() == m.srv.MemberID() {
			return nil
		}
	}
	if err := m.member.RunAttached(func() error { return m.defragment(ctx) }); err != nil {
		return err
	}
	p.lastDefrag = time.Now()
	m.member.Resample()
	m.log.Info("defragmented the database", "member", m.name, "from", sample.DBSize, "to", m.member.Sample().DBSize)
	return nil
}

// TryLockDefrag acquires the cluster-wide defragmentation lock. unlock is nil if another member holds it.
func (m *Maintainer) TryLockDefrag(ctx context.Context) (unlock func(), err error) {
	client := m.member.Client()
	reqCtx, cancel := context.WithTimeout(ctx, 5*m.election)
	defer cancel()
	if has, err := client.Get(reqCtx, defragLockKey); err != nil || has.Count > 0 {
		return nil, err
	}
	lease, err := client.Grant(reqCtx, defragLockTTL)
	if err != nil {
		return nil, fmt.Errorf("acquire the defragmentation slot: %w", err)
	}
	unlock = func() {
		reqCtx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		client.Revoke(reqCtx, lease.ID) // or it expires
	}
	got, err := client.Txn(reqCtx).If(clientv3.Compare(clientv3.CreateRevision(defragLockKey), "=", 0)).
		Then(clientv3.OpPut(defragLockKey, m.name, clientv3.WithLease(lease.ID))).Commit()
	if err != nil || !got.Succeeded {
		unlock()
		return nil, err
	}
	return unlock, nil
}
