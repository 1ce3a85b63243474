package embed

import (
	"cmp"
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

// A lease with a fixed mark ends when the mark is as old as its TTL, whoever has led meanwhile. No date
// is compared for that. Each member measures on its monotonic clock how long it has had each revision, and
// the leader stores these ages now and then, for members that start later. "Revision r is at least a old"
// stays true for ever. So an age that is stored late, twice or never can only end a lease later.

const (
	agesKey = leasemark.Root + "ages"

	fixedLook     = 500 * time.Millisecond // between two looks, as etcd's own
	fixedAtOnce   = 500                    // revocations in one look, as etcd's own
	agesStoreMost = 10 * time.Minute       // between two writes of the ages
	agesPrecision = 16                     // this part of an age is lost by thinning, and of a TTL by a start
)

// fixedLeases is a member's copy of the fixed marks in its store.
type fixedLeases struct {
	marks  map[string]fixedLease // by the key of the mark
	ages   ages
	stored time.Time // when the ages were last stored, or there was no need to
}

type fixedLease struct {
	leasemark.Mark
	revision int64
}

func (f *fixedLeases) add(kv *mvccpb.KeyValue, mark leasemark.Mark) {
	if len(f.marks) == 0 {
		f.stored = time.Now()
	}
	f.marks[string(kv.Key)] = fixedLease{mark, kv.ModRevision}
	f.ages.note(kv.ModRevision, time.Now())
}

// endOverdue proposes the end of the overdue leases if m leads, and stores the ages if that is due.
func (f *fixedLeases) endOverdue(m *Member) {
	now := time.Now()
	f.ages.thin(now)
	term, leads := m.leadsIn()
	// A member that lags would propose the same revocations again and again.
	if !leads || len(f.marks) == 0 || m.srv.CommittedIndex() >= m.srv.AppliedIndex()+fixedAtOnce {
		return
	}
	var overdue []lease.LeaseID
	every, oldest := agesStoreMost, int64(math.MaxInt64)
	for key, l := range f.marks {
		every, oldest = min(every, l.TTL/agesPrecision), min(oldest, l.revision)
		if len(overdue) < fixedAtOnce && f.ages.of(l.revision, now) >= l.TTL && m.isMarked(key, l.Mark) {
			overdue = append(overdue, lease.LeaseID(l.Lease))
		}
	}
	m.revokeOverdue(term, overdue)
	if now.Sub(f.stored) >= every {
		f.stored = now
		put := &pb.PutRequest{Key: []byte(agesKey), Value: f.ages[f.ages.index(oldest):].encode(now)}
		if err := m.Propose(m.life, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}); err != nil {
			m.log.Debug("the ages of keys with a TTL were not stored", "err", err)
		}
	}
}

// ages says since when the store has surely had some revisions. Revisions and times both grow along it.
type ages []reached

type reached struct {
	revision int64
	by       time.Time
}

// index returns the first entry that says something about that revision.
func (a ages) index(revision int64) int {
	i, _ := slices.BinarySearchFunc(a, revision, func(r reached, revision int64) int { return cmp.Compare(r.revision, revision) })
	return i
}

// of returns how old a revision is at least.
func (a ages) of(revision int64, now time.Time) time.Duration {
	if i := a.index(revision); i < len(a) {
		return now.Sub(a[i].by)
	}
	return 0
}

// note adds that the store had this revision by that time, and drops the entries that say less.
func (a *ages) note(revision int64, by time.Time) {
	all, end := *a, a.index(revision)
	if end < len(all) && !all[end].by.After(by) {
		return
	}
	from := sort.Search(end, func(i int) bool { return !all[i].by.Before(by) })
	if end < len(all) && all[end].revision == revision {
		end++
	}
	*a = slices.Replace(all, from, end, reached{revision, by})
}

// thin drops each entry whose neighbours are close in time, compared with their age. A few hundred stay at most.
func (a *ages) thin(now time.Time) {
	all := *a
	*a = all[:0]
	for i, r := range all {
		if n := len(*a); n == 0 || i == len(all)-1 || all[i+1].by.Sub((*a)[n-1].by) > now.Sub(all[i+1].by)/agesPrecision {
			*a = append(*a, r)
		}
	}
}

// storedAges is the value of agesKey.
type storedAges struct {
	Ages    [][2]int64 `json:"ages"` // a revision, and its least age in milliseconds
	Version int        `json:"v"`
}

func (a ages) encode(now time.Time) []byte {
	s := storedAges{Version: 1}
	for _, r := range a {
		s.Ages = append(s.Ages, [2]int64{r.revision, now.Sub(r.by).Milliseconds()})
	}
	value, _ := json.Marshal(s) // numbers cannot fail
	return value
}

// merge adds the stored ages. It ignores a value that names a revision after its own: somebody has copied that value
// from another cluster.
func (a *ages) merge(kv *mvccpb.KeyValue, now time.Time) {
	var s storedAges
	if json.Unmarshal(kv.Value, &s) != nil || s.Version != 1 || slices.ContainsFunc(s.Ages, func(r [2]int64) bool { return r[0] >= kv.ModRevision }) {
		return
	}
	for _, r := range s.Ages {
		a.note(r[0], now.Add(-time.Duration(r[1])*time.Millisecond))
	}
}
