package embed

import (
	"net/http"
	"strconv"
	"time"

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

// maybeRejectSnapshot responds with an error if the snapshot does not fit, and reports whether it did.
func (m *Member) maybeRejectSnapshot(w http.ResponseWriter, req *http.Request) bool {
	size, _ := strconv.ParseInt(req.Header.Get(snapshotSizeHeader), 10, 64) // older versions do not send it
	free, err := disk.Look(m.cfg.Dir)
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

// NeedsRoom returns how many bytes must be free in Config.Dir for the raft snapshot that this member has rejected.
// It returns 0 if the member is not waiting for such a snapshot. It does not block.
func (m *Member) NeedsRoom() int64 {
	if r := m.rejectedSnapshot.Load(); r != nil && r.applied == m.srv.AppliedIndex() {
		return r.requiredBytes
	}
	return 0
}
