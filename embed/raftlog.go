package embed

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

// logMost is how many bytes of raft's log stay in memory behind the last entry that took effect,
// for members that are late. etcd keeps 5,000 entries there, however large they are: a setting of
// 1 MiB that changes each minute would take 5 GiB after some days.
const logMost = 64 << 20

// boundLog drops from memory what is beyond most. Who needs it gets a copy of the database, as
// who is behind etcd's own bound.
func (m *Member) boundLog(most int) {
	log, copies := m.private.log, m.private.copies
	if log == nil || copies == nil {
		return // a later etcd keeps its own bound
	}
	t := time.NewTicker(time.Second)
	defer t.Stop()
	for last := uint64(0); ; {
		select {
		case <-t.C:
		case <-m.life.Done():
			return
		}
		applied := m.srv.AppliedIndex()
		if applied == last || copies.Load() != 0 { // who is sent a copy of the database needs all after it
			continue
		}
		last = applied
		if to := beyond(log, most); to > 0 {
			log.Compact(to) // fails if etcd has dropped them meanwhile
		}
	}
}

// beyond is the last log entry that need not stay in memory, 0 for none. It counts from raft's
// last snapshot, which is never more than 100 entries behind what has taken effect:
//   - Who lacks entries is told to ask for the database as of that snapshot, and needs what
//     comes after it.
//   - raft panics if an entry is gone that it does not know to have taken effect. It learns of
//     that a step later, and a step has one entry, or 1 MiB of them at most.
func beyond(log *raft.MemoryStorage, most int) uint64 {
	first, _ := log.FirstIndex()
	s, _ := log.Snapshot()
	last := s.GetMetadata().GetIndex()
	if last < first {
		return 0
	}
	entries, err := log.Entries(first, last+1, math.MaxUint64)
	if err != nil { // a copy of the database took their place
		return 0
	}
	size := 0
	for _, e := range slices.Backward(entries) {
		if size += len(e.GetData()); size > most {
			return e.GetIndex()
		}
	}
	return 0
}
