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
	shrinkGain  = 64 << 20       // a rewrite must free at least so many bytes, and half of the file
	shrinkEvery = 24 * time.Hour // a file that grows again is needed at that size
	briefBytes  = 8 << 20        // rewriting so many bytes in use blocks a member for far less than a TTL

	// A file must have been mostly empty for this long. The leader waits longer, so that it transfers leadership to a
	// member that has already rewritten its file.
	followerCalm = 10 * time.Second
	leaderCalm   = time.Minute

	// rewriteLockKey is the cluster's mutex for rewrites. It exists while a member rewrites its file. Its lease ends if
	// that member dies.
	rewriteLockKey = "/quorate/v1/sys/shrink"
	rewriteLockTTL = 600 // seconds
)

// A fileLook is one sample of the member, for the shrinker.
type fileLook struct {
	at          time.Time
	size, inUse int64
	first       bool // the member has just started
	leader      bool
	voters      int
	connected   bool // to all other voters
}

type shrinkStep int

const (
	keepFile shrinkStep = iota
	rewriteNow
	rewriteLocked
	handOnFirst
)

// shrinker decides when a file that is not full is rewritten. It reads no clock.
type shrinker struct {
	roomy time.Time // since when a rewrite would be worth it; zero if it would not
	last  time.Time // the last rewrite
}

func (s *shrinker) decide(l fileLook) shrinkStep {
	if l.size-l.inUse < shrinkGain || l.inUse > l.size/2 {
		s.roomy = time.Time{}
		return keepFile
	}
	if s.roomy.IsZero() {
		s.roomy = l.at
	}
	calm := l.at.Sub(s.roomy)
	switch {
	case !s.last.IsZero() && l.at.Sub(s.last) < shrinkEvery:
	case l.leader && l.voters == 1: // nobody else can serve meanwhile
		if l.first || (l.inUse <= briefBytes && calm >= followerCalm) {
			return rewriteNow
		}
	case !l.connected:
	case l.leader && calm >= leaderCalm:
		return handOnFirst
	case !l.leader && calm >= followerCalm:
		return rewriteLocked
	}
	return keepFile
}

// shrinkIfIdle does what s decides. first says that the member has just started.
func (m *Member) shrinkIfIdle(s *shrinker, first bool) error {
	at := m.samples.last.Load()
	step := s.decide(fileLook{
		at: time.Now(), size: at.dbSize, inUse: at.dbInUse, first: first,
		leader: m.srv.Leader() == m.srv.MemberID(), voters: at.voters(), connected: m.reachesVoters(),
	})
	switch step {
	case keepFile:
		return nil
	case handOnFirst:
		m.Yield("it is about to defragment its database")
		return nil
	case rewriteLocked:
		end, err := m.lockRewrite()
		if end == nil {
			return err
		}
		defer end()
		if m.srv.Leader() == m.srv.MemberID() {
			return nil
		}
	}
	if err := m.attached(m.rewrite); err != nil {
		return err
	}
	s.last = time.Now()
	m.samples.look()
	m.log.Info("defragmented the database", "member", m.cfg.Name, "from", at.dbSize, "to", m.samples.last.Load().dbSize)
	return nil
}

// lockRewrite takes the cluster's mutex for rewriting a file. end is nil if another member holds it.
func (m *Member) lockRewrite() (end func(), err error) {
	ctx, cancel := context.WithTimeout(m.life, 5*m.cfg.Election)
	defer cancel()
	if has, err := m.client.Get(ctx, rewriteLockKey); err != nil || has.Count > 0 {
		return nil, err
	}
	lease, err := m.client.Grant(ctx, rewriteLockTTL)
	if err != nil {
		return nil, fmt.Errorf("acquire the defragmentation slot: %w", err)
	}
	end = func() {
		ctx, cancel := context.WithTimeout(m.life, time.Minute)
		defer cancel()
		m.client.Revoke(ctx, lease.ID) // or it expires
	}
	got, err := m.client.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(rewriteLockKey), "=", 0)).
		Then(clientv3.OpPut(rewriteLockKey, m.cfg.Name, clientv3.WithLease(lease.ID))).Commit()
	if err != nil || !got.Succeeded {
		end()
		return nil, err
	}
	return end, nil
}

// reachesVoters reports whether this member is connected to all other voters.
func (m *Member) reachesVoters() bool {
	for _, x := range m.samples.last.Load().members {
		if x.Learner || x.ID == uint64(m.srv.MemberID()) {
			continue
		}
		if !m.reaches(types.ID(x.ID)) {
			return false
		}
	}
	return true
}
