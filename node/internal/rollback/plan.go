// Package rollback rolls the store of a running cluster back to a snapshot, in one transaction.
//
//	plain keys           as in the snapshot
//	rows of tables       see RowPolicy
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

// A keyRange includes from and excludes end. The end "\x00" means no upper limit.
type keyRange struct{ from, end string }

const reservedPrefix = "/quorate/"

var (
	plainRanges  = []keyRange{{"\x00", reservedPrefix}, {clientv3.GetPrefixRangeEnd(reservedPrefix), "\x00"}}
	settingRange = keyRange{settingform.CurrentRoot, clientv3.GetPrefixRangeEnd(settingform.CurrentRoot)}
)

func (r keyRange) contains(key string) bool { return key >= r.from && (r.end == "\x00" || key < r.end) }

// IsRestorable reports whether a restore needs this key of the snapshot: to roll it back, or to recognize rows.
func IsRestorable(key string) bool {
	return isPlain(key) || settingform.IsCurrentKey(key) || settingform.IsSecretMarkKey(key) || recordRange.contains(key)
}

func isPlain(key string) bool { return !strings.HasPrefix(key, reservedPrefix) }

// A view holds the restorable keys at one revision.
type view struct {
	revision int64
	keys     map[string]*mvccpb.KeyValue
	spared   []string // the prefixes of plain keys that it leaves out, in order
}

// A plan is one transaction.
type plan struct {
	conds    []*pb.Compare
	ops      []*pb.RequestOp
	keys     int // plain keys that differ
	settings int // settings that differ
}

// differences returns the plain keys that must be put and deleted, in order.
func differences(want map[string]string, current view) (put, del []string) {
	for key, value := range want {
		if kv := current.keys[key]; isPlain(key) && (kv == nil || (kv.Lease == 0 && string(kv.Value) != value)) {
			put = append(put, key)
		}
	}
	for key, kv := range current.keys {
		if _, wanted := want[key]; isPlain(key) && !wanted && kv.Lease == 0 {
			del = append(del, key)
		}
	}
	slices.Sort(put)
	slices.Sort(del)
	return put, del
}

// planChanges writes only what differs. Its condition is that no plain key was written after the view's revision.
func planChanges(want map[string]string, current view) plan {
	put, del := differences(want, current)
	p := plan{keys: len(put) + len(del)}
	for _, s := range current.restoredRanges() {
		p.conds = append(p.conds, cmpUnwrittenSince(s, current.revision))
	}
	for _, key := range put {
		p.ops = append(p.ops, putOp(key, want[key]))
	}
	for _, key := range del {
		p.ops = append(p.ops, deleteOp(keyRange{from: key}))
	}
	return p
}

// planAll puts each wanted key and deletes each range between them, whatever others write meanwhile.
// Its condition is that none of these keys has a lease. A key with a lease could be a lock of etcd's
// own clients, and deleting it would give the lock to a second caller.
func planAll(want map[string]string, current view) plan {
	put, del := differences(want, current)
	p := plan{keys: len(put) + len(del)}
	stops := map[string]bool{} // true if the key has a lease, and so stays
	for key := range want {
		stops[key] = false
	}
	for key, kv := range current.keys {
		if kv.Lease != 0 {
			stops[key] = true
		}
	}
	sorted := slices.Sorted(maps.Keys(stops))
	for _, s := range current.restoredRanges() {
		gap, free := s.from, s.from // the starts of the next range to delete, and of the next range to check
		for _, key := range sorted {
			if !s.contains(key) {
				continue
			}
			if gap < key {
				p.ops = append(p.ops, deleteOp(keyRange{gap, key}))
			}
			gap = key + "\x00"
			if !stops[key] {
				p.ops = append(p.ops, putOp(key, want[key]))
				continue
			}
			if free < key {
				p.conds = append(p.conds, cmpNoLease(keyRange{free, key}))
			}
			free = gap
		}
		p.ops = append(p.ops, deleteOp(keyRange{gap, s.end}))
		p.conds = append(p.conds, cmpNoLease(keyRange{free, s.end}))
	}
	return p
}

// addSettings adds a new version for each setting whose value differs. head says who writes, and when.
func (p *plan) addSettings(want map[string]string, current view, head settingform.Header) error {
	names := map[string]bool{}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(current.keys))) {
		if settingform.IsCurrentKey(key) {
			names[key] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(names)) {
		old, oldBody, err := decodeSetting([]byte(want[key]))
		if err != nil {
			return fmt.Errorf("%s in the snapshot: %w", key, err)
		}
		kv := current.keys[key]
		live, liveBody, err := decodeSetting(kv.GetValue())
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if old.Deleted == live.Deleted && bytes.Equal(oldBody, liveBody) {
			continue
		}
		next := head
		next.Format = settingform.Format
		next.Version = live.Version + 1
		next.As = live.As
		next.Deleted = old.Deleted
		p.settings++
		if mark := settingform.SecretMarkKey(key); want[mark] != "" && current.keys[mark] == nil { // a secret value comes back as secret
			p.ops = append(p.ops, putOp(mark, want[mark]))
		}
		p.conds = append(p.conds, cmpModRevision(key, kv.GetModRevision()))
		for _, op := range settingform.Replace(key, kv.GetValue(), live.Version, next.Encode(oldBody)) {
			if op.IsPut() {
				p.ops = append(p.ops, putOp(string(op.KeyBytes()), string(op.ValueBytes())))
			} else {
				p.ops = append(p.ops, deleteOp(keyRange{from: string(op.KeyBytes())}))
			}
		}
	}
	return nil
}

// decodeSetting reads a version of a setting. A setting that was never set counts as deleted.
func decodeSetting(b []byte) (settingform.Header, []byte, error) {
	if len(b) == 0 {
		return settingform.Header{Deleted: true}, nil, nil
	}
	return settingform.Decode(b)
}

func cmpModRevision(key string, rev int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: rev}}
}

func cmpUnwrittenSince(s keyRange, rev int64) *pb.Compare {
	return &pb.Compare{Key: []byte(s.from), RangeEnd: []byte(s.end), Target: pb.Compare_MOD, Result: pb.Compare_LESS,
		TargetUnion: &pb.Compare_ModRevision{ModRevision: rev + 1}}
}

func cmpNoLease(s keyRange) *pb.Compare {
	return &pb.Compare{Key: []byte(s.from), RangeEnd: []byte(s.end), Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{}}
}

func putOp(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

func deleteOp(s keyRange) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(s.from), RangeEnd: []byte(s.end)}}}
}
