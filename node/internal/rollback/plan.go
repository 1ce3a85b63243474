// Package rollback sets the store of a running cluster back to a snapshot, by one transaction.
//
//	plain keys           as in the snapshot
//	settings             get a new version with the old value, since versions never go back
//	all else in /quorate/ stays, so no item is delivered twice and no lock is lost
//	keys on leases       stay, so nobody waits for a TTL
package rollback

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/settingform"
)

// A span is a range of keys that includes from and excludes end. The end "\x00" means no upper limit.
type span struct{ from, end string }

const ownRoot = "/quorate/"

var (
	plainSpans  = []span{{"\x00", ownRoot}, {clientv3.GetPrefixRangeEnd(ownRoot), "\x00"}}
	settingSpan = span{settingform.NowRoot, clientv3.GetPrefixRangeEnd(settingform.NowRoot)}
)

func (s span) has(key string) bool { return key >= s.from && (s.end == "\x00" || key < s.end) }

// Restores reports whether a restore sets this key back.
func Restores(key string) bool {
	return isPlain(key) || settingform.IsNow(key) || settingform.IsMark(key)
}

func isPlain(key string) bool { return !strings.HasPrefix(key, ownRoot) }

// A view is the keys that a restore sets back, as the store has them at one revision.
type view struct {
	revision int64
	keys     map[string]*mvccpb.KeyValue
}

// A plan is one transaction.
type plan struct {
	conds    []*pb.Compare
	ops      []*pb.RequestOp
	keys     int // plain keys that differ
	settings int // settings that differ
}

// differences returns the plain keys that must be put and deleted, in order.
func differences(want map[string]string, now view) (put, del []string) {
	for key, value := range want {
		if kv := now.keys[key]; isPlain(key) && (kv == nil || (kv.Lease == 0 && string(kv.Value) != value)) {
			put = append(put, key)
		}
	}
	for key, kv := range now.keys {
		if _, wanted := want[key]; isPlain(key) && !wanted && kv.Lease == 0 {
			del = append(del, key)
		}
	}
	slices.Sort(put)
	slices.Sort(del)
	return put, del
}

// planChanges writes only what differs. Its condition is that no plain key was written after the
// revision of the view now.
func planChanges(want map[string]string, now view) plan {
	put, del := differences(want, now)
	p := plan{keys: len(put) + len(del)}
	for _, s := range plainSpans {
		p.conds = append(p.conds, &pb.Compare{Key: []byte(s.from), RangeEnd: []byte(s.end), Target: pb.Compare_MOD, Result: pb.Compare_LESS,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: now.revision + 1}})
	}
	for _, key := range put {
		p.ops = append(p.ops, putOp(key, want[key]))
	}
	for _, key := range del {
		p.ops = append(p.ops, deleteOp(span{from: key}))
	}
	return p
}

// planAll puts each wanted key and deletes each range between them, whatever others write meanwhile.
// Its condition is that none of these keys has a lease. A key with a lease could be a lock of etcd's
// own clients, and deleting it would give the lock to a second caller.
func planAll(want map[string]string, now view) plan {
	put, del := differences(want, now)
	p := plan{keys: len(put) + len(del)}
	stops := map[string]bool{} // true if the key has a lease, and so stays
	for key := range want {
		stops[key] = false
	}
	for key, kv := range now.keys {
		if kv.Lease != 0 {
			stops[key] = true
		}
	}
	sorted := slices.Sorted(maps.Keys(stops))
	for _, s := range plainSpans {
		gap, free := s.from, s.from // the starts of the next range to delete, and of the next range to check
		for _, key := range sorted {
			if !s.has(key) {
				continue
			}
			if gap < key {
				p.ops = append(p.ops, deleteOp(span{gap, key}))
			}
			gap = key + "\x00"
			if !stops[key] {
				p.ops = append(p.ops, putOp(key, want[key]))
				continue
			}
			if free < key {
				p.conds = append(p.conds, unleased(span{free, key}))
			}
			free = gap
		}
		p.ops = append(p.ops, deleteOp(span{gap, s.end}))
		p.conds = append(p.conds, unleased(span{free, s.end}))
	}
	return p
}

// addSettings adds a new version for each setting whose value differs. head says who writes, and when.
func (p *plan) addSettings(want map[string]string, now view, head settingform.Head) error {
	names := map[string]bool{}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(now.keys))) {
		if settingform.IsNow(key) {
			names[key] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(names)) {
		then, thenBody, err := version([]byte(want[key]))
		if err != nil {
			return fmt.Errorf("%s in the snapshot: %w", key, err)
		}
		kv := now.keys[key]
		is, isBody, err := version(kv.GetValue())
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if then.Deleted == is.Deleted && bytes.Equal(thenBody, isBody) {
			continue
		}
		next := head
		next.Format, next.Version, next.As, next.Deleted = settingform.Format, is.Version+1, is.As, then.Deleted
		p.settings++
		if mark := settingform.Mark(key); want[mark] != "" && now.keys[mark] == nil { // a secret value comes back as secret
			p.ops = append(p.ops, putOp(mark, want[mark]))
		}
		p.conds = append(p.conds, modified(key, kv.GetModRevision()))
		for _, op := range settingform.Replace(key, kv.GetValue(), is.Version, next.Encode(thenBody)) {
			if op.IsPut() {
				p.ops = append(p.ops, putOp(string(op.KeyBytes()), string(op.ValueBytes())))
			} else {
				p.ops = append(p.ops, deleteOp(span{from: string(op.KeyBytes())}))
			}
		}
	}
	return nil
}

// version reads a version of a setting. A setting that was never set counts as deleted.
func version(b []byte) (settingform.Head, []byte, error) {
	if len(b) == 0 {
		return settingform.Head{Deleted: true}, nil, nil
	}
	return settingform.Decode(b)
}

func modified(key string, at int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: at}}
}

func unleased(s span) *pb.Compare {
	return &pb.Compare{Key: []byte(s.from), RangeEnd: []byte(s.end), Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{}}
}

func putOp(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

func deleteOp(s span) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(s.from), RangeEnd: []byte(s.end)}}}
}
