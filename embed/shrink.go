package embed

import (
	"context"
	"runtime/debug"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/internal/wait"
)

// Writes that add data are normally refused before the file reaches the quota (see package inprocess). But a member of
// an older version, or a fragmented file, can still get there.
//
// When one member's file reaches the quota, etcd refuses writes in the whole cluster. Deleting keys does not help: the
// file does not shrink, and the alarm stays. An operator would have to compact, defragment each member, and disarm the
// alarm, in that order. Here deleting is enough: the compactor drops the history, and this file does the rest.

// QuotaResume returns a size in bytes. After the quota was reached, writes resume
// when no more than that size is in use.
func QuotaResume(quota int64) int64 { return quota / 4 * 3 }

const defragRetryInterval = 30 * time.Second

// runDefragmenter checks the database every second. It recovers from a NOSPACE alarm that is raised or imminent, and
// otherwise defragments a file that is mostly empty.
func (m *Member) runDefragmenter() {
	var idle idlePolicy
	var full quotaPolicy
	var freed freedPages
	for first, pause := true, time.Duration(0); wait.Sleep(m.ctx, pause); first = false {
		select {
		case <-m.srv.ReadyNotify():
		case <-m.ctx.Done():
			return
		}
		var err error
		sample, quota := m.samples.last.Load(), m.cfg.QuotaBytes
		if quota > 0 && (slices.Contains(sample.alarms, pb.AlarmType_NOSPACE.String()) || sample.dbSize >= quota-quota/64) {
			m.gates.Quota.Reached.Store(true) // so writers check the alarm instead of the busy database
			err = m.runAttached(func() error { return m.recoverFromQuota(&full) })
		} else if err = m.releaseFreedPages(&freed); err == nil {
			err = m.maybeDefragment(&idle, first)
		}
		pause = pollInterval
		if err != nil && m.ctx.Err() == nil {
			pause = defragRetryInterval
			m.log.Warn("the database cannot be defragmented", "member", m.cfg.Name, "error", err)
		}
	}
}

// freedPages remembers the last compaction, for releaseFreedPages.
type freedPages struct {
	compacted int64 // its revision
	commits   int   // how many commits are still to be forced for it
}

// releaseFreedPages makes the pages that a compaction has freed count as free. That takes later commits, and
// a store that is idle or full has none. A small store is left alone, so that it writes nothing.
func (m *Member) releaseFreedPages(f *freedPages) error {
	s := m.Status()
	if s.DBSize < minDefragGain && (s.Quota == 0 || s.DBSize < s.Quota/2) {
		return nil
	}
	return m.runAttached(func() error {
		if rev := m.srv.KV().FirstRev(); rev != f.compacted {
			f.compacted, f.commits = rev, 3
		}
		if f.commits > 0 || slices.Contains(s.Alarms, pb.AlarmType_NOSPACE.String()) {
			f.commits = max(0, f.commits-1)
			etcdpatch.ForceCommit(m.srv)
		}
		return nil
	})
}

// runAttached runs f, and keeps the server from closing the database meanwhile. It returns early if the member stops.
// If f hits a corrupt page, the member dies, but not the process.
func (m *Member) runAttached(f func() error) error {
	done := make(chan error, 1)
	m.srv.GoAttach(func() { done <- m.catchStorePanic(f) })
	select {
	case err := <-done:
		return err
	case <-m.ctx.Done():
		return context.Cause(m.ctx)
	}
}

// catchStorePanic runs f. If f panics inside the store, the member dies with ErrDamaged. A commit that panics keeps the
// database's write lock, so nothing more is committed.
func (m *Member) catchStorePanic(f func() error) (err error) {
	defer m.caller().Survive(&err)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	return f()
}

// recoverFromQuota disarms the alarm or defragments, as p decides. Defragmenting blocks all reads and writes.
func (m *Member) recoverFromQuota(p *quotaPolicy) error {
	// Pages that a commit frees count as free only after the next commit, and without
	// writes there is no next commit. This call changes no data and forces a commit.
	etcdpatch.ForceCommit(m.srv)
	be := m.srv.Backend()
	sample := m.samples.last.Load()
	s := quotaSample{
		at: time.Now(), size: be.Size(), inUse: be.SizeInUse(), quota: m.cfg.QuotaBytes,
		leader: m.srv.Leader() == m.srv.MemberID(), alarmed: slices.Contains(sample.alarms, pb.AlarmType_NOSPACE.String()),
	}
	for _, x := range sample.members {
		if x.ID < uint64(m.srv.MemberID()) {
			s.rank++
		}
	}
	if p.shouldDisarm(s) {
		m.disarmNoSpace()
	}
	switch p.decide(s) {
	case skipDefrag:
		return nil
	case yieldFirst:
		m.Yield("it is about to defragment its database")
		return nil
	}
	return m.defragment()
}

func (m *Member) defragment() error {
	if free := m.guard.free.Load(); free >= 0 && free < m.srv.Backend().SizeInUse()+max(0, m.guard.minFree) {
		return m.guard.lowSpaceError()
	}
	m.cfg.dir().ReadAhead(m.ctx, nil)
	end, err := m.gates.Rewrites.Begin(m.ctx)
	if err != nil {
		return err
	}
	defer end()
	// The server's Defragment installs no raft snapshot meanwhile. With the backend's, the defragmented file could
	// replace such a snapshot on disk.
	return m.srv.Defragment()
}

// disarmNoSpace clears the NOSPACE alarms, so that writes are accepted again. A member
// whose own file is still too large raises the alarm again.
func (m *Member) disarmNoSpace() {
	ctx, cancel := context.WithTimeout(m.ctx, pollInterval)
	defer cancel()
	for _, a := range m.srv.Alarms() {
		if a.Alarm != pb.AlarmType_NOSPACE {
			continue
		}
		if _, err := m.srv.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}); err != nil {
			return // the next check tries again
		}
		m.log.Info("the database has free space again; writes are accepted", "member", m.cfg.Name)
	}
}
