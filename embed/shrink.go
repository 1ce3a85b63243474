package embed

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// When one member's database file reaches the quota, etcd refuses writes in the
// whole cluster. Deleting keys does not end the refusals: the file does not
// shrink, and the alarm stays. An operator would have to compact the history,
// rewrite each member's file, and lift the alarm, in that order. Here deleting
// is enough: the compactor drops the history, and the code in this file does
// the rest.

// QuotaResume returns a size in bytes. After the quota was reached, writes resume
// when no more than that size is in use.
func QuotaResume(quota int64) int64 { return quota / 4 * 3 }

// relief decides what a member does after the quota was reached. It has no side
// effects. The gap between QuotaResume and seven eighths of the quota allows for
// the overhead of a rewritten file.
func relief(l look, size int64) (shrink, lift bool) {
	roomy := l.quota / 8 * 7
	return size > roomy && l.inUse <= QuotaResume(l.quota), l.leader && size <= roomy
}

// shrinkAgain is the pause before a failed rewrite of the database file is retried.
const shrinkAgain = 30 * time.Second

// shrink calls relieve each second while the NOSPACE alarm is raised, until the member
// ends.
func (m *Member) shrink() {
	t := time.NewTicker(lookEvery)
	defer t.Stop()
	var failed time.Time
	for {
		select {
		case <-m.life.Done():
			return
		case <-t.C:
		}
		if m.cfg.QuotaBytes <= 0 || !slices.Contains(m.samples.last.Load().alarms, pb.AlarmType_NOSPACE.String()) || time.Since(failed) < shrinkAgain {
			continue
		}
		m.gates.Quota.Reached.Store(true) // so writers check the alarm instead of the busy database
		done := make(chan error, 1)
		// GoAttach keeps the server from closing the file meanwhile.
		m.srv.GoAttach(func() { done <- m.relieve() })
		select {
		case <-m.life.Done():
			return
		case err := <-done:
			if err != nil {
				failed = time.Now()
				m.log.Warn("the database is full, and its file cannot be rewritten", "member", m.cfg.Name, "error", err)
			}
		}
	}
}

// relieve checks the database once, and lifts the alarm or rewrites the file as
// relief decides. A rewrite blocks all reads and writes.
func (m *Member) relieve() error {
	// Pages that a commit frees count as free only after the next commit, and without
	// writes there is no next commit. This call changes no data and forces a commit.
	m.srv.KV().Commit()
	be := m.srv.Backend()
	shrink, lift := relief(look{inUse: be.SizeInUse(), quota: m.cfg.QuotaBytes, leader: m.srv.Leader() == m.srv.MemberID()}, be.Size())
	if lift {
		m.liftQuota()
	}
	if !shrink {
		return nil
	}
	if free := m.guard.free.Load(); free >= 0 && free < be.SizeInUse()+max(0, m.guard.min) {
		return m.guard.tooLittle()
	}
	end, err := m.gates.Rewrites.Begin(m.life)
	if err != nil {
		return err
	}
	defer end()
	// Use the server's Defragment, which accepts no copy from the leader meanwhile.
	// Otherwise the rewritten file could replace that copy on the disk.
	return m.srv.Defragment()
}

// liftQuota clears the NOSPACE alarms, so that writes are accepted again. A member
// whose own file is still too large raises the alarm again.
func (m *Member) liftQuota() {
	ctx, cancel := context.WithTimeout(m.life, lookEvery)
	defer cancel()
	for _, a := range m.srv.Alarms() {
		if a.Alarm != pb.AlarmType_NOSPACE {
			continue
		}
		if _, err := m.srv.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}); err != nil {
			return // the next check tries again
		}
		m.log.Info("the database has room again, so writes are accepted again", "member", m.cfg.Name)
	}
}
