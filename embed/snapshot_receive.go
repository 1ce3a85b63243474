package embed

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.uber.org/zap"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/wait"
)

// A member stores an incoming raft snapshot next to its own database. etcd would write it until the disk is full, and
// retry at once. So the sender announces the size, and the receiver checks its free space first.
const (
	snapshotSizeHeader  = "X-Quorate-Copy-Size" // in bytes
	snapshotSpaceMargin = 8 << 20               // stays free for the node's small files
	snapshotRejectDelay = time.Second           // raft offers the next snapshot after only one heartbeat
)

// A rejectedSnapshot is a raft snapshot that did not fit on the disk.
type rejectedSnapshot struct {
	requiredBytes int64
	applied       uint64 // the member's index at that time
}

// announcedSize returns the size of a raft snapshot in bytes, or 0 if its sender states none.
func announcedSize(snapshot *http.Request) int64 {
	size, _ := strconv.ParseInt(snapshot.Header.Get(snapshotSizeHeader), 10, 64)
	return size
}

// maybeRejectSnapshot responds with an error if the snapshot does not fit, and reports whether it did.
func (m *Member) maybeRejectSnapshot(w http.ResponseWriter, req *http.Request) bool {
	size := announcedSize(req)
	free, err := disk.FreeSpace(m.cfg.Dir)
	known := size > 0 && err == nil
	if !known || free.Bytes-snapshotSpaceMargin >= size {
		m.rejectedSnapshot.Store(nil)
		return false
	}
	m.rejectedSnapshot.Store(&rejectedSnapshot{requiredBytes: size + snapshotSpaceMargin, applied: m.srv.AppliedIndex()})
	wait.Sleep(m.ctx, snapshotRejectDelay)
	http.Error(w, "this member has no disk space for a raft snapshot", http.StatusInsufficientStorage)
	return true
}

// SpaceNeeded returns how many bytes must be free in Config.Dir for the raft snapshot that this member has rejected.
// It returns 0 if the member is not waiting for such a snapshot. It does not block.
func (m *Member) SpaceNeeded() int64 {
	if r := m.rejectedSnapshot.Load(); r != nil && r.applied == m.srv.AppliedIndex() {
		return r.requiredBytes
	}
	return 0
}

// snapshotHandler intercepts incoming raft snapshots. They replace all data, so Config.BeforeCopy may stop the member
// first.
func (m *Member) snapshotHandler(h http.Handler) http.Handler {
	w := &m.witness
	count := func(n int) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.generation++
		w.receiving += n
	}
	return http.HandlerFunc(func(out http.ResponseWriter, req *http.Request) {
		if req.URL.Path != rafthttp.RaftSnapshotPrefix {
			h.ServeHTTP(out, req)
			return
		}
		if m.maybeRejectSnapshot(out, req) {
			return
		}
		hasData := !m.fresh || m.srv.AppliedIndex() > 0 // after a restart, the index is 0 until an entry is applied
		if m.cfg.BeforeCopy != nil && hasData {
			m.cfg.BeforeCopy(m.ctx)
		}
		m.retainUnverified(req)
		count(1)
		defer count(-1)
		err := m.ctx.Err()
		if err == nil {
			err = m.cfg.dir().ForgetWitness()
		}
		if err != nil {
			http.Error(out, err.Error(), http.StatusServiceUnavailable)
			return
		}
		h.ServeHTTP(out, req)
	})
}

// retainUnverified calls Config.BeforeUnverifiedCopy if that is due. The call may outlast the request, which the sender
// then repeats.
func (m *Member) retainUnverified(snapshot *http.Request) {
	if m.cfg.BeforeUnverifiedCopy == nil || snapshot.Header.Get(verifiedHeader) == "true" {
		return
	}
	for _, done := range []<-chan struct{}{m.running, m.srv.ApplyWait(m.srv.CommittedIndex())} {
		select {
		case <-done:
		case <-m.ctx.Done():
			return
		}
	}
	m.forks.retaining.Lock()
	defer m.forks.retaining.Unlock()
	const emptyRevision = 1
	if rev := m.Revision(); rev > max(m.forks.retainedRev, emptyRevision) && m.HasKnownData() {
		m.retainWithinLimit(announcedSize(snapshot))
		m.forks.retainedRev = rev
	}
}

// The time for Config.BeforeUnverifiedCopy.
const (
	minRetainTime        = 10 * time.Second
	retainBytesPerSecond = 4 << 20
)

// retainWithinLimit does not wait for a call that hangs, as on a frozen mount, since the member is behind meanwhile.
func (m *Member) retainWithinLimit(size int64) {
	limit := minRetainTime + time.Duration(m.Status().DBInUse/retainBytesPerSecond)*time.Second
	ctx, cancel := context.WithTimeout(m.ctx, limit)
	defer cancel()
	select {
	case m.forks.retentions <- func() { m.cfg.BeforeUnverifiedCopy(ctx, m, size); cancel() }:
	case <-ctx.Done():
	}
	if <-ctx.Done(); errors.Is(ctx.Err(), context.DeadlineExceeded) {
		m.log.Warn("accepting a raft snapshot without retaining this member's data, since the disk for snapshots is too slow", "limit", limit)
	}
}

// runRetentions owns the calls of retainWithinLimit, which may outlast their requests.
func (m *Member) runRetentions() {
	for {
		select {
		case retain := <-m.forks.retentions:
			retain()
		case <-m.ctx.Done():
			return
		}
	}
}

// onSnapshotRenamed is called when etcd installs a raft snapshot, after it has renamed the snapshot over the database.
func (m *Member) onSnapshotRenamed() {
	m.syncDatabaseDir()
	m.forgetSums()
}

// syncDatabaseDir makes that rename durable.
//
// etcd does not fsync that rename. After the rename, etcd writes the snapshot's raft index into the old database file,
// which is still open. If a power cut undid the rename, the old database would come back with the new index. The
// database would look up to date, and the member would silently lack writes.
func (m *Member) syncDatabaseDir() {
	if err := disk.SyncDir(filepath.Dir(m.cfg.dir().DB())); err != nil {
		m.etcdLogger().Fatal("failed to sync the directory of the database", zap.Error(err))
	}
}

// onLeasesRestored is called from etcd's apply loop, possibly before the start has returned, when a raft snapshot has
// reset the lessor.
func (m *Member) onLeasesRestored() {
	if m.serverSet.Load() {
		m.expirer.BatchRevocations()
	}
}

// advanceAppliedIndex proposes an empty transaction if no log entry follows the raft snapshot that this member has
// received. etcd updates its applied index only when it applies an entry. Until another member writes, this one would
// appear stalled. If it had missed more than 5,000 entries, etcd would also reject its writes, even deletes.
func (m *Member) advanceAppliedIndex() {
	first, _ := m.private.Log.FirstIndex()
	last, _ := m.private.Log.LastIndex()
	if last >= first || m.srv.AppliedIndex() >= m.srv.CommittedIndex() {
		return
	}
	if m.SpaceNeeded() > 0 { // the entry would not reach this member, so each call would add another
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Tick) // a proposal blocks while there is no leader
	defer cancel()
	if err := m.proposeUnchecked(ctx, &pb.TxnRequest{}); err != nil {
		m.log.Debug("failed to propose an entry after a raft snapshot", "err", err)
	}
}
