package embed

import (
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/leasemark"
)

// changes remembers how far LastChange has read the history.
type changes struct {
	mu       sync.Mutex   // held while the history is read
	examined atomic.Int64 // the newest revision that was read
	last     atomic.Int64 // the newest change up to there
}

// largeRevision is the number of keys from which a revision counts as a change without a look at them.
const largeRevision = 10_000

// LastChange returns the newest revision that changed data which is worth a snapshot. Keys on leases, such as locks, do
// not count, since a restore drops them. Neither do the entries that a schedule writes for its runs. A revision that
// the member cannot examine counts as a change, such as one that was compacted before the member started.
func (m *Member) LastChange() int64 {
	c := &m.changes
	if c.examined.Load() == m.Revision() {
		return c.last.Load()
	}
	err := m.attached(func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		newest := m.Revision()
		for rev := newest; rev > c.examined.Load(); rev-- {
			// A compaction may have removed a part of the revision, so FirstRev is asked after the reading.
			if !m.isTransient(rev) || rev < m.srv.KV().FirstRev() {
				c.last.Store(rev)
				break
			}
		}
		c.examined.Store(newest)
		return nil
	})
	if err != nil {
		return m.Revision()
	}
	return c.last.Load()
}

// isTransient reports whether a revision provably wrote only keys on leases, and bookkeeping.
func (m *Member) isTransient(rev int64) bool {
	written := m.writtenAt(rev)
	for _, kv := range written {
		if !isBookkeeping(string(kv.Key)) && !m.staysLeased(kv, rev) {
			return false
		}
	}
	return len(written) > 0
}

// staysLeased reports whether a key was on a lease or absent, both before and after its write at that revision.
func (m *Member) staysLeased(kv *mvccpb.KeyValue, rev int64) bool {
	deleted := kv.Version == 0
	if !deleted && kv.Lease == 0 {
		return false
	}
	if created := kv.Version == 1; created {
		return true
	}
	before, err := m.readStore(kv.Key, nil, mvcc.RangeOptions{Rev: rev - 1})
	return err == nil && len(before.KVs) == 1 && before.KVs[0].Lease != 0
}

// isBookkeeping reports whether the mere passing of time makes nodes write that key. recipes/DESIGN.md lists the keys.
func isBookkeeping(key string) bool {
	if strings.HasPrefix(key, "/quorate/v1/queue/schedule%2F") {
		setByPerson := strings.HasSuffix(key, "/q/paused") || strings.HasSuffix(key, "/q/limit")
		return !setByPerson
	}
	notesCopy := key == "/quorate/v1/sys/copied" // else each copy of a snapshot would make the next snapshot due
	return notesCopy || strings.HasPrefix(key, "/quorate/v1/sched/") || strings.HasPrefix(key, leasemark.Root)
}

// writtenAt returns the keys that a revision has put or deleted. It returns nil if it cannot read them all.
func (m *Member) writtenAt(rev int64) []*mvccpb.KeyValue {
	// The read panics if a copy from the leader has just replaced the database, or if a page is damaged. The snapshot
	// that then becomes due reports the damage.
	defer func() { _ = recover() }()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	tx := m.srv.Backend().ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	from := mvcc.RevToBytes(mvcc.Revision{Main: rev}, mvcc.NewRevBytes())
	to := mvcc.RevToBytes(mvcc.Revision{Main: rev + 1}, mvcc.NewRevBytes())
	_, values := tx.UnsafeRange(schema.Key, from, to, largeRevision)
	if len(values) >= largeRevision {
		return nil
	}
	written := make([]*mvccpb.KeyValue, len(values))
	for i, value := range values {
		written[i] = new(mvccpb.KeyValue)
		if proto.Unmarshal(value, written[i]) != nil {
			return nil
		}
	}
	return written
}
