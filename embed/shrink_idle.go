package embed

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The database's file never shrinks by itself. After much was deleted it takes disk space, and each snapshot and each
// new member copies its free pages too. So a member rewrites a file that is mostly empty. A rewrite blocks the member,
// so only one member rewrites at a time, and a leader first transfers leadership.

const (
	minDefragGain     = 64 << 20       // a rewrite must free at least so many bytes, and half of the file
	minDefragInterval = 24 * time.Hour // a file that grows again is needed at that size
	quickDefragBytes  = 8 << 20        // rewriting so many bytes in use blocks a member for far less than a TTL

	// A file must have been mostly empty for this long. The leader waits longer, so that it transfers leadership to a
	// member that has already rewritten its file.
	followerDefragDelay = 10 * time.Second
	leaderDefragDelay   = time.Minute

	// defragLockKey is the cluster's mutex for rewrites. It exists while a member rewrites its file. Its lease ends if
	// that member dies.
	defragLockKey = "/quorate/v1/sys/shrink"
	defragLockTTL = 600 // seconds
)

// A fileSample is one sample of the member, for the shrinker.
type fileSample struct {
	at          time.Time
	size, inUse int64
	justStarted bool // the member has just started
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

// idlePolicy decides when a file that is not full is rewritten. It reads no clock.
type idlePolicy struct {
	dueSince   time.Time // since when a rewrite would be worth it; zero if it would not
	lastDefrag time.Time // the last rewrite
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

// maybeDefragment does what s decides. first says that the member has just started.
func (m *Member) maybeDefragment(p *idlePolicy, justStarted bool) error {
	sample := m.samples.last.Load()
	step := p.decide(fileSample{
		at: time.Now(), size: sample.dbSize, inUse: sample.dbInUse, justStarted: justStarted,
		leader: m.srv.Leader() == m.srv.MemberID(), voters: sample.voterCount(), connected: m.connectedToVoters(),
	})
	switch step {
	case skipDefrag:
		return nil
	case yieldFirst:
		m.Yield("it is about to defragment its database")
		return nil
	case defragWithLock:
		unlock, err := m.tryLockDefrag()
		if unlock == nil {
			return err
		}
		defer unlock()
		if m.srv.Leader() == m.srv.MemberID() {
			return nil
		}
	}
	if err := m.runAttached(m.defragment); err != nil {
		return err
	}
	p.lastDefrag = time.Now()
	m.samples.refresh()
	m.log.Info("defragmented the database", "member", m.cfg.Name, "from", sample.dbSize, "to", m.samples.last.Load().dbSize)
	return nil
}

// tryLockDefrag takes the cluster's mutex for rewriting a file. end is nil if another member holds it.
func (m *Member) tryLockDefrag() (unlock func(), err error) {
	reqCtx, cancel := context.WithTimeout(m.ctx, 5*m.cfg.Election)
	defer cancel()
	if has, err := m.client.Get(reqCtx, defragLockKey); err != nil || has.Count > 0 {
		return nil, err
	}
	lease, err := m.client.Grant(reqCtx, defragLockTTL)
	if err != nil {
		return nil, fmt.Errorf("acquire the defragmentation slot: %w", err)
	}
	unlock = func() {
		reqCtx, cancel := context.WithTimeout(m.ctx, time.Minute)
		defer cancel()
		m.client.Revoke(reqCtx, lease.ID) // or it expires
	}
	got, err := m.client.Txn(reqCtx).If(clientv3.Compare(clientv3.CreateRevision(defragLockKey), "=", 0)).
		Then(clientv3.OpPut(defragLockKey, m.cfg.Name, clientv3.WithLease(lease.ID))).Commit()
	if err != nil || !got.Succeeded {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// connectedToVoters reports whether this member is connected to all other voters.
func (m *Member) connectedToVoters() bool {
	for _, x := range m.samples.last.Load().members {
		if x.Learner || x.ID == uint64(m.srv.MemberID()) {
			continue
		}
		if !m.isConnected(types.ID(x.ID)) {
			return false
		}
	}
	return true
}
