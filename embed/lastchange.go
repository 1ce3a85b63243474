package embed

import (
	"runtime/debug"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quorate/quorate/internal/leasemark"
)

// changeTracker remembers how far LastChange has read the history.
type changeTracker struct {
	mu       sync.Mutex   // held while the history is read
	examined atomic.Int64 // the newest revision that was read
	last     atomic.Int64 // the newest change up to there
}

// LastChange reads the history backwards in batches. They start with one revision, since the newest is often a change.
const (
	batchGrowth       = 32
	maxBatchRevisions = batchGrowth * batchGrowth
	maxBatchWrites    = 10_000 // a single revision of this size counts as a change, unread
)

// LastChange returns the newest revision that changed data which is worth a snapshot. Keys on leases, such as locks, do
// not count, since a restore drops them. Neither do the entries that a schedule writes for its runs. A revision that
// the member cannot examine counts as a change, such as one that was compacted before the member started.
func (m *Member) LastChange() int64 {
	c := &m.changes
	if c.examined.Load() == m.Revision() {
		return c.last.Load()
	}
	err := m.runAttached(func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		newest := m.Revision()
		if rev := m.findChange(c.examined.Load()+1, newest); rev != 0 {
			c.last.Store(rev)
		}
		c.examined.Store(newest)
		return nil
	})
	if err != nil {
		return m.Revision()
	}
	return c.last.Load()
}

// findChange returns the newest change among the revisions from first to last, or 0 if there is none.
func (m *Member) findChange(first, last int64) int64 {
	size := int64(1)
	maxSize := int64(maxBatchRevisions)
	for last >= first {
		from := max(first, last-size+1)
		writes := m.readWrites(from, last)
		if writes == nil && size > 1 {
			size /= batchGrowth
			maxSize = size
			continue
		}
		for rev := last; rev >= from; rev-- {
			i := sort.Search(len(writes), func(i int) bool { return writes[i].rev >= rev })
			// A compaction may have removed a part of the revision, so FirstRev is checked after the read.
			if !m.isTransient(writes[i:]) || rev < m.srv.KV().FirstRev() {
				return rev
			}
			writes = writes[:i]
		}
		last = from - 1
		size = min(size*batchGrowth, maxSize)
	}
	return 0
}

// A keyWrite is one put or delete in the history.
type keyWrite struct {
	rev       int64
	key       string
	version   uint64 // 0 for a delete, 1 for a new key
	leased    bool
	wasLeased bool // the key's previous write is in the same batch, and had a lease
}

// isTransient reports whether the writes of a revision provably touched only keys on leases, and bookkeeping.
func (m *Member) isTransient(writes []keyWrite) bool {
	for _, w := range writes {
		if !isBookkeeping(w.key) && !m.staysLeased(w) {
			return false
		}
	}
	return len(writes) > 0
}

// staysLeased reports whether a key was on a lease or absent, both before and after the write.
func (m *Member) staysLeased(w keyWrite) bool {
	deleted := w.version == 0
	if !deleted && !w.leased {
		return false
	}
	created := w.version == 1
	if created || w.wasLeased {
		return true
	}
	before, err := m.readStore([]byte(w.key), nil, mvcc.RangeOptions{Rev: w.rev - 1})
	return err == nil && len(before.KVs) == 1 && before.KVs[0].Lease != 0
}

// isBookkeeping reports whether the mere passing of time makes nodes write that key. recipes/DESIGN.md lists the keys.
func isBookkeeping(key string) bool {
	if strings.HasPrefix(key, "/quorate/v1/queue/schedule%2F") {
		setByOperator := strings.HasSuffix(key, "/q/paused") || strings.HasSuffix(key, "/q/limit")
		return !setByOperator
	}
	recordsBackup := key == "/quorate/v1/sys/copied" // otherwise replicating a snapshot would make the next one due
	return recordsBackup || strings.HasPrefix(key, "/quorate/v1/sched/") || strings.HasPrefix(key, leasemark.Root)
}

// readWrites returns the writes of the revisions from first to last, in order. It returns nil if it cannot read them
// all.
func (m *Member) readWrites(first, last int64) []keyWrite {
	// The read panics if a raft snapshot has just replaced the database, or if a page is corrupt. The backup that then
	// becomes due reports the corruption.
	defer func() { _ = recover() }()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	tx := m.srv.Backend().ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	from := mvcc.RevToBytes(mvcc.Revision{Main: first}, mvcc.NewRevBytes())
	to := mvcc.RevToBytes(mvcc.Revision{Main: last + 1}, mvcc.NewRevBytes())
	revs, values := tx.UnsafeRange(schema.Key, from, to, maxBatchWrites)
	if len(values) >= maxBatchWrites {
		return nil
	}
	writes := make([]keyWrite, len(values))
	leased := map[string]bool{}
	for i, value := range values {
		w, ok := decodeWrite(value)
		if !ok {
			return nil
		}
		w.rev = mvcc.BytesToRev(revs[i]).Main
		w.wasLeased = leased[w.key]
		leased[w.key] = w.leased
		writes[i] = w
	}
	return writes
}

// decodeWrite decodes an mvccpb.KeyValue. Unlike proto.Unmarshal, it does not copy the value, which may be large.
func decodeWrite(b []byte) (w keyWrite, ok bool) {
	const (
		keyField     = 1
		versionField = 4
		leaseField   = 6
	)
	for len(b) > 0 {
		field, _, size := protowire.ConsumeField(b)
		if size < 0 {
			return w, false
		}
		value := b[protowire.SizeTag(field):size]
		switch field {
		case keyField:
			key, _ := protowire.ConsumeBytes(value)
			w.key = string(key)
		case versionField:
			w.version, _ = protowire.ConsumeVarint(value)
		case leaseField:
			lease, _ := protowire.ConsumeVarint(value)
			w.leased = lease != 0
		}
		b = b[size:]
	}
	return w, true
}
