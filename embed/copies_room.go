package embed

import (
	"net/http"
	"strconv"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/wait"
)

// A member that lags far gets a copy of the leader's database, beside its own. etcd would write it until the disk is
// full, and try again at once. So the sender says how large the copy is, and the receiver counts its room first.
const (
	snapshotSizeHeader  = "X-Quorate-Copy-Size" // in bytes
	snapshotSpaceMargin = 8 << 20               // stays free for the node's small files
	snapshotRejectDelay = time.Second           // before a refusal, since raft offers the next copy after one heartbeat
)

// A rejectedSnapshot is a copy that did not fit.
type rejectedSnapshot struct {
	requiredBytes int64  // free bytes
	applied       uint64 // the member's index at that time
}

// maybeRejectSnapshot answers the request for a copy that does not fit, and reports whether it has done so.
func (m *Member) maybeRejectSnapshot(w http.ResponseWriter, req *http.Request) bool {
	size, _ := strconv.ParseInt(req.Header.Get(snapshotSizeHeader), 10, 64) // older versions do not say it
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

// NeedsRoom returns how many bytes must be free in Config.Dir for the copy of the database that this member has
// refused. It returns 0 if the member does not wait for such a copy. It does not block.
func (m *Member) NeedsRoom() int64 {
	if r := m.rejectedSnapshot.Load(); r != nil && r.applied == m.srv.AppliedIndex() {
		return r.requiredBytes
	}
	return 0
}
