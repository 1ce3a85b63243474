package maintenance

import (
	"bytes"
	"context"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/internal/wait"
)

// etcd compacts in batches of a fixed number of records, and commits after each. A commit copies every page from which
// a record was deleted, so the file can grow by the size of a batch. Small records need large batches, since each
// commit costs two syncs. So each member derives the number from the sizes of its records.
const (
	minBatchBytes = 1 << 20
	maxBatchBytes = 64 << 20
	minBatchPause = 10 * time.Millisecond // etcd's default; writes are applied in the pauses

	// maxCompactionBacklog is the number of queued jobs above which the disk is too slow for small batches.
	maxCompactionBacklog = 4
)

// batchBudget returns how many bytes a batch may have. The pages of one commit are reusable only a commit or two later,
// so several batches must fit below the quota.
func batchBudget(inUse, quota int64) int64 {
	if quota <= 0 {
		return maxBatchBytes
	}
	return min(max((quota-inUse)/4, quota/64, minBatchBytes), maxBatchBytes)
}

// A batchSizer splits the records, in the order of their revisions, into runs of budget bytes.
type batchSizer struct {
	budget int64

	records     int
	runs        int // completed ones
	shortestRun int // in records
	runRecords  int
	runBytes    int64
}

func (s *batchSizer) add(size int) {
	s.records++
	s.runRecords++
	s.runBytes += int64(size)
	if s.runBytes < s.budget {
		return
	}
	if s.runs == 0 || s.runRecords < s.shortestRun {
		s.shortestRun = s.runRecords
	}
	s.runs++
	s.runRecords = 0
	s.runBytes = 0
}

// adjust returns the settings for these records. It never raises the configured ones.
func (s *batchSizer) adjust(configured mvcc.StoreConfig) mvcc.StoreConfig {
	if s.runs == 0 {
		return configured
	}
	const maxBatchesPerRun = 4 // a few large values among many small ones must not cause thousands of commits
	limit := max(s.shortestRun, s.records/(maxBatchesPerRun*s.runs))
	if limit >= configured.CompactionBatchLimit {
		return configured
	}
	pause := configured.CompactionSleepInterval
	scaled := pause * time.Duration(limit) / time.Duration(configured.CompactionBatchLimit)
	return mvcc.StoreConfig{CompactionBatchLimit: limit, CompactionSleepInterval: min(max(scaled, minBatchPause), pause)}
}

// RunBatchTuner adjusts the compaction batch size after each compaction, and as the database grows.
func (m *Maintainer) RunBatchTuner(ctx context.Context) {
	compactor := m.private.Compactor
	if compactor == nil {
		return
	}
	current := compactor.Configured
	var tunedInUse, tunedRevision int64
	for wait.Sleep(ctx, pollInterval) {
		inUse := m.member.Sample().DBInUse
		budget := batchBudget(inUse, m.ownQuota)
		if inUse < budget && current == compactor.Configured {
			continue
		}
		err := m.member.RunAttached(func() error {
			compacted := m.srv.KV().FirstRev()
			if compacted == tunedRevision && inUse < tunedInUse+budget/2 {
				return nil
			}
			tunedInUse = inUse
			tunedRevision = compacted
			next := compactor.Configured
			if compactor.Backlog() <= maxCompactionBacklog {
				next = m.measureRecords(ctx, budget).adjust(next)
			}
			if next != current {
				compactor.Configure(next)
				current = next
			}
			return nil
		})
		if err != nil { // the member has stopped
			return
		}
	}
}

// measureRecords reads the size of each record, but not its value. It locks the database for one short page at a time.
func (m *Maintainer) measureRecords(ctx context.Context, budget int64) *batchSizer {
	const pageRecords = 256
	sizer := &batchSizer{budget: budget}
	from := mvcc.NewRevBytes()
	end := mvcc.RevToBytes(mvcc.Revision{Main: m.srv.KV().Rev() + 1}, mvcc.NewRevBytes())
	for more := true; more && ctx.Err() == nil; {
		etcdpatch.WithDatabase(m.srv, func(be backend.Backend) {
			tx := be.BatchTx()
			tx.LockOutsideApply()
			keys, values := tx.UnsafeRange(schema.Key, from, end, pageRecords)
			for i, key := range keys {
				sizer.add(len(key) + len(values[i]))
			}
			more = len(keys) == pageRecords
			if more {
				from = append(bytes.Clone(keys[pageRecords-1]), 0)
			}
			tx.Unlock() // not deferred: nothing may be committed after a corrupt page has caused a panic
		})
	}
	return sizer
}
