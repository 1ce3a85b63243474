package expiry

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"sort"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/quorate/quorate/internal/leasemark"
)

// A lease with a fixed mark expires when the mark is as old as its TTL, regardless of leader changes. No wall clock is
// involved. Each member measures on its monotonic clock how long it has had each revision, and the leader periodically
// saves these ages for members that start later. A lower bound on an age stays true forever, so an age that is saved
// late, twice or never can only delay an expiry.

const (
	agesKey = leasemark.Root + "ages"

	fixedPollInterval   = 500 * time.Millisecond // as in etcd's lessor
	maxRevokesPerPoll   = 500                    // as in etcd's lessor
	maxAgesSaveInterval = 10 * time.Minute
	agesPrecision       = 16 // downsampling loses 1/16 of an age, and a restart 1/16 of a TTL
)

// fixedLeases caches the fixed marks in the store.
type fixedLeases struct {
	marks   map[string]fixedLease // by the key of the mark
	ages    revisionAges
	savedAt time.Time // when the ages were last saved, or did not need to be
}

type fixedLease struct {
	leasemark.Mark
	revision int64
}

func (f *fixedLeases) add(kv *mvccpb.KeyValue, mark leasemark.Mark) {
	if len(f.marks) == 0 {
		f.savedAt = time.Now()
	}
	f.marks[string(kv.Key)] = fixedLease{mark, kv.ModRevision}
	f.ages.record(kv.ModRevision, time.Now())
}

// expire revokes the expired leases if this member leads, and saves the ages when that is due.
func (f *fixedLeases) expire(ctx context.Context, e *Expirer) {
	now := time.Now()
	f.ages.downsample(now)
	term, leads := e.LeaderTerm()
	// A lagging member would propose the same revocations repeatedly.
	if !leads || len(f.marks) == 0 || e.srv.CommittedIndex() >= e.srv.AppliedIndex()+maxRevokesPerPoll {
		return
	}
	var expired []lease.LeaseID
	saveInterval, oldest := maxAgesSaveInterval, int64(math.MaxInt64)
	for key, l := range f.marks {
		saveInterval = min(saveInterval, l.TTL/agesPrecision)
		oldest = min(oldest, l.revision)
		if len(expired) < maxRevokesPerPoll && f.ages.minAge(l.revision, now) >= l.TTL && e.isMarked(key, l.Mark) {
			expired = append(expired, lease.LeaseID(l.Lease))
		}
	}
	e.revokeExpired(ctx, term, expired)
	if now.Sub(f.savedAt) >= saveInterval {
		f.savedAt = now
		put := &pb.PutRequest{Key: []byte(agesKey), Value: f.ages[f.ages.index(oldest):].encode(now)}
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
		if err := e.member.Propose(ctx, txn); err != nil {
			e.log.Debug("the ages of keys with a TTL were not stored", "err", err)
		}
	}
}

// revisionAges records by when the store had reached some revisions. It is sorted by both revision and time.
type revisionAges []revisionTime

type revisionTime struct {
	revision int64
	by       time.Time
}

// index returns the position of the first entry at or after revision.
func (a revisionAges) index(revision int64) int {
	i, _ := slices.BinarySearchFunc(a, revision, func(r revisionTime, revision int64) int { return cmp.Compare(r.revision, revision) })
	return i
}

// minAge returns a lower bound on the age of revision.
func (a revisionAges) minAge(revision int64, now time.Time) time.Duration {
	if i := a.index(revision); i < len(a) {
		return now.Sub(a[i].by)
	}
	return 0
}

// record adds that the store had reached revision by that time, and drops the entries that this implies.
func (a *revisionAges) record(revision int64, by time.Time) {
	all, end := *a, a.index(revision)
	if end < len(all) && !all[end].by.After(by) {
		return
	}
	from := sort.Search(end, func(i int) bool { return !all[i].by.Before(by) })
	if end < len(all) && all[end].revision == revision {
		end++
	}
	*a = slices.Replace(all, from, end, revisionTime{revision, by})
}

// downsample drops each entry whose neighbours are close in time, relative to their age. A few hundred remain at most.
func (a *revisionAges) downsample(now time.Time) {
	all := *a
	*a = all[:0]
	for i, r := range all {
		n := len(*a)
		firstOrLast := n == 0 || i == len(all)-1
		if firstOrLast || all[i+1].by.Sub((*a)[n-1].by) > now.Sub(all[i+1].by)/agesPrecision {
			*a = append(*a, r)
		}
	}
}

// storedAges is the value of agesKey.
type storedAges struct {
	Ages    [][2]int64 `json:"ages"` // a revision, and its minimum age in milliseconds
	Version int        `json:"v"`
}

func (a revisionAges) encode(now time.Time) []byte {
	s := storedAges{Version: 1}
	for _, r := range a {
		s.Ages = append(s.Ages, [2]int64{r.revision, now.Sub(r.by).Milliseconds()})
	}
	value, _ := json.Marshal(s) // numbers cannot fail
	return value
}

// merge adds the stored ages. It ignores a value that names a revision after its own: somebody has copied that value
// from another cluster.
func (a *revisionAges) merge(kv *mvccpb.KeyValue, now time.Time) {
	var s storedAges
	if json.Unmarshal(kv.Value, &s) != nil || s.Version != 1 {
		return
	}
	if slices.ContainsFunc(s.Ages, func(r [2]int64) bool { return r[0] >= kv.ModRevision }) {
		return
	}
	for _, r := range s.Ages {
		a.record(r[0], now.Add(-time.Duration(r[1])*time.Millisecond))
	}
}
