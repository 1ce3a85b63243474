package embed

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"runtime/debug"
	"sync"

	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.uber.org/zap"
)

// etcd's own hash covers the history too, so it depends on when a member has compacted. It also blocks all writes while
// it reads. Sum covers the keys and values at one revision, and reads them in short bursts.
const (
	checksumBatchKeys  = 1000
	checksumBatchBytes = 4 << 20

	checksumFutureRev = 1 // the checksum of a store that lacks the revision
)

// witnessState orders incoming raft snapshots with writes of the witness file; see [memberdir.Dir.Witness].
type witnessState struct {
	mu         sync.Mutex
	generation uint64 // incremented when a snapshot transfer begins or finishes
	receiving  int
	checkedGen uint64 // generation when Sum last began, plus one; 0 if Agreed has nothing to do

	snapshotRev int64  // the first revision seen since the start, or since the last snapshot
	snapshotGen uint64 // generation at that time, plus one
}

// Checked is the result of [Member.Check].
type Checked struct {
	Sum     uint64 // see [Member.Sum]; 0 if it has failed
	Witness bool   // no raft snapshot has replaced the data since [Member.Agreed]
	Copied  int64  // the highest revision that may have come from such a snapshot; 0 for a witness

	// The data had Revision at some index of the log between From and To, both included.
	Revision int64
	From, To uint64
}

// Sum returns a checksum of all keys and values at a revision that some member has reached. Members with the same
// data return the same sum, which is never 0. Sum needs a quorum, and fails if the revision is compacted. It reads
// the whole database and writes nothing. If the database cannot be read, the member dies with ErrDamaged.
//
// witness reports that no raft snapshot has replaced the data since [Member.Agreed].
func (m *Member) Sum(ctx context.Context, revision int64) (sum uint64, witness bool, err error) {
	c, err := m.Check(ctx, revision)
	if err != nil {
		return 0, false, err
	}
	return c.Sum, c.Witness, nil
}

// Check is like [Member.Sum], and also reports the store's revision and log position. If the member catches up and
// only the checksum fails, Check returns the rest along with the error.
func (m *Member) Check(ctx context.Context, revision int64) (c Checked, err error) {
	if err := m.srv.LinearizableReadNotify(ctx); err != nil {
		return c, fmt.Errorf("catch up for a checksum: %w", err)
	}
	w := &m.witness
	w.mu.Lock()
	generation := w.generation
	w.checkedGen = 0
	w.mu.Unlock()

	// etcd counts an entry as committed before it changes the data, and as applied afterwards.
	c.From = m.srv.AppliedIndex()
	c.Revision = m.Revision()
	c.To = max(m.srv.CommittedIndex(), m.srv.AppliedIndex())
	c.Sum, err = m.checksum(ctx, revision)

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.snapshotGen != generation+1 {
		w.snapshotGen = generation + 1
		w.snapshotRev = c.Revision
	}
	c.Witness = m.cfg.dir().Witness()
	if !c.Witness {
		c.Copied = w.snapshotRev
	}
	coversSnapshot := w.receiving == 0 && revision >= c.Copied
	if err == nil && coversSnapshot {
		w.checkedGen = generation + 1
	}
	return c, err
}

func (m *Member) checksum(ctx context.Context, revision int64) (_ uint64, err error) {
	m.cfg.dir().ReadAhead(ctx, nil)

	// The reader has its own goroutine, since fatalHook parks it if it finds corruption.
	result := make(chan error, 1)
	h := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	m.srv.GoAttach(func() { result <- m.hashKeys(ctx, revision, h) })
	select {
	case err = <-result:
	case <-m.ctx.Done():
		return 0, context.Cause(m.ctx)
	}
	switch {
	case errors.Is(err, mvcc.ErrFutureRev): // it has applied the same entries, with another result
		return checksumFutureRev, nil
	case err != nil:
		return 0, fmt.Errorf("read the data at revision %d: %w", revision, err)
	}
	return 1<<32 | uint64(h.Sum32()), nil
}

func (m *Member) hashKeys(ctx context.Context, revision int64, h hash.Hash) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	for from := []byte{0}; from != nil && err == nil; {
		var panicked any
		func() {
			defer func() { panicked = recover() }()
			from, err = m.hashBatch(ctx, revision, from, h)
		}()
		if panicked != nil {
			m.etcdLogger().Fatal(unreadableDB, zap.Any("panic", panicked))
		}
		if err == nil {
			err = errors.Join(ctx.Err(), m.ctx.Err())
		}
	}
	return err
}

// hashBatch adds the keys that begin at from to h. It returns the next key, or nil after the last.
func (m *Member) hashBatch(ctx context.Context, revision int64, from []byte, h hash.Hash) ([]byte, error) {
	txn := m.srv.KV().Read(mvcc.ConcurrentReadTxMode, traceutil.TODO())
	defer txn.End()
	keys, err := txn.Range(ctx, from, []byte{}, mvcc.RangeOptions{Rev: revision, Limit: checksumBatchKeys + 1, FastKeysOnly: true})
	if err != nil {
		return nil, err
	}
	var head []byte
	read := 0
	for i, key := range keys.KVs {
		if i == checksumBatchKeys || read >= checksumBatchBytes {
			return key.Key, nil
		}
		one, err := txn.Range(ctx, key.Key, nil, mvcc.RangeOptions{Rev: revision})
		if err != nil {
			return nil, err
		}
		for _, kv := range one.KVs {
			head = head[:0]
			for _, n := range []int64{int64(len(kv.Key)), int64(len(kv.Value)), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease} {
				head = binary.AppendVarint(head, n)
			}
			h.Write(append(append(head, key.Key...), kv.Key...)) // the index has its own copy of the key
			h.Write(kv.Value)
			read += len(kv.Value)
		}
	}
	return nil, nil
}

// Agreed records that all members have the data that the last call of Sum covered. The member is then a witness,
// unless it has received a raft snapshot since, or its last snapshot has later revisions than that call covered.
func (m *Member) Agreed() {
	w := &m.witness
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.checkedGen == w.generation+1 && !m.cfg.dir().Witness() {
		m.recordWitness()
	}
	w.checkedGen = 0
}

func (m *Member) recordWitness() {
	if err := m.cfg.dir().NoteWitness(); err != nil {
		m.log.Warn("record that the data is not from a raft snapshot", "err", err)
	}
}
