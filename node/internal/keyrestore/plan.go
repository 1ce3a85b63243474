// Package keyrestore restores the keys and settings of a running cluster from a snapshot, in one transaction.
//
//	plain keys           as in the snapshot
//	rows of tables       see Store.RollBackRows
//	settings             get a new version with the old value, since versions never go back
//	all else in /quorate/ stays, so no item is delivered twice and no lock is lost
//	namespaced recipes   cause a NamespaceError if their keys differ; their rows count as rows
//	keys on leases       stay, so nobody waits for a TTL; so do those that had a lease in the snapshot, except rows
package keyrestore

import (
	"bytes"
	"fmt"
	"maps"
	"net/url"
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
	settingRange = prefixRange(settingform.CurrentRoot)
)

func (r keyRange) contains(key string) bool { return key >= r.from && (r.end == "\x00" || key < r.end) }

func prefixRange(prefix string) keyRange { return keyRange{prefix, clientv3.GetPrefixRangeEnd(prefix)} }

func singleKeyRange(key string) keyRange { return keyRange{key, key + "\x00"} }

// splitRanges divides ranges into the parts inside and outside the holes. Each hole has an upper limit.
func splitRanges(ranges, holes []keyRange) (inside, outside []keyRange) {
	slices.SortFunc(holes, func(a, b keyRange) int { return strings.Compare(a.from, b.from) })
	for _, r := range ranges {
		for _, hole := range holes {
			from := max(r.from, hole.from)
			if !r.contains(from) || !hole.contains(from) {
				continue
			}
			if r.from < from {
				outside = append(outside, keyRange{r.from, from})
			}
			end := hole.end
			if !r.contains(end) {
				end = r.end
			}
			inside, r.from = append(inside, keyRange{from, end}), end
		}
		if r.contains(r.from) {
			outside = append(outside, r)
		}
	}
	return inside, outside
}

// filter returns those of the sorted keys that r contains.
func (r keyRange) filter(sorted []string) []string {
	from, _ := slices.BinarySearch(sorted, r.from)
	end := from
	for end < len(sorted) && r.contains(sorted[end]) {
		end++
	}
	return sorted[from:end]
}

// IsRestorable reports whether a restore needs this key of the snapshot: to roll it back, or to recognize rows.
func IsRestorable(key string) bool {
	return isPlain(key) || settingform.IsCurrentKey(key) || settingform.IsSecretMarkKey(key) || recordRange.contains(key)
}

func isPlain(key string) bool { return !strings.HasPrefix(key, reservedPrefix) }

// A view holds the restorable keys at one revision.
type view struct {
	revision int64
	keys     map[string]*mvccpb.KeyValue
	ranges   []keyRange // the plain keys that it covers; they do not overlap
}

// A plan is one transaction.
type plan struct {
	conds    []*pb.Compare
	ops      []*pb.RequestOp
	keys     []Change // the plain keys that differ
	settings []Change
	skipped  []string // see Store.spareLeased
}

// A Change names a key or a setting that a restore writes or deletes.
type Change struct {
	Name             string
	Setting, Deleted bool
}

func (p plan) countChanges() int { return len(p.keys) + len(p.settings) }

// maxNamed limits each list of names in a message.
const maxNamed = 20

// listChanges returns what the plan changes, and a text that names the first of each kind. Deletions come first, since
// an operator expects them least. Neither shows a value.
func (p plan) listChanges() (all []Change, text string) {
	var parts []string
	add := func(kind string, changes []Change, deleted bool) {
		var names []string
		for _, c := range changes {
			if c.Deleted == deleted {
				all, names = append(all, c), append(names, c.Name)
			}
		}
		if len(names) > 0 {
			parts = append(parts, kind+" "+quoteNames(names))
		}
	}
	add("deleted settings", p.settings, true)
	add("deleted keys", p.keys, true)
	add("settings", p.settings, false)
	add("keys", p.keys, false)
	return all, strings.Join(parts, "; ")
}

// differences returns the plain keys that must be put and deleted, in order.
func differences(want map[string]string, current view) (put, del []string) {
	for key, value := range want {
		kv := current.keys[key]
		differs := kv == nil || (kv.Lease == 0 && string(kv.Value) != value)
		if isPlain(key) && differs {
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

// newPlan returns a plan without operations, which names these keys.
func newPlan(put, del []string) (p plan) {
	for i, key := range slices.Concat(put, del) {
		p.keys = append(p.keys, Change{Name: key, Deleted: i >= len(put)})
	}
	return p
}

// planChanges writes only what differs. Its condition is that no plain key was written after the view's revision.
func planChanges(want map[string]string, current view) plan {
	put, del := differences(want, current)
	p := newPlan(put, del)
	for _, s := range current.ranges {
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

// planAll puts each wanted key and deletes each range between them, whatever others write meanwhile. It changes no key
// that has a lease. Such a key could be a lock of etcd's own clients, and deleting it would give the lock to a second caller.
func planAll(want map[string]string, current view) plan {
	return planRanges(want, current, (*plan).replaceRange)
}

// planAllAmidLeases is planAll for a store in which keys with a lease keep appearing outside tables, wherever that is.
// Its transaction is larger.
func planAllAmidLeases(want map[string]string, current view) plan {
	return planRanges(want, current, (*plan).replaceExpiringRange)
}

// planRanges uses replaceExpiringRange for the tables that have rows with a TTL, and replaceOther for the rest.
func planRanges(want map[string]string, current view, replaceOther func(*plan, keyRange, []string, map[string]string, view)) plan {
	p := newPlan(differences(want, current))
	keys := sortedKeys(want, current)
	expiring, others := splitRanges(current.ranges, tablesWithLeases(current).ranges())
	for _, r := range others {
		replaceOther(&p, r, r.filter(keys), want, current)
	}
	for _, r := range expiring {
		p.replaceExpiringRange(r, r.filter(keys), want, current)
	}
	return p
}

// replaceRange restores r, on the condition that no further key in it has a lease.
func (p *plan) replaceRange(r keyRange, keys []string, want map[string]string, current view) {
	gap, free := r.from, r.from // the starts of the next range to delete, and of the next range to check
	for _, key := range keys {
		value, wanted := want[key]
		leased := current.keys[key].GetLease() != 0
		if !wanted && !leased {
			continue
		}
		if gap < key {
			p.ops = append(p.ops, deleteOp(keyRange{gap, key}))
		}
		gap = key + "\x00"
		if !leased {
			p.ops = append(p.ops, putOp(key, value))
			continue
		}
		if free < key {
			p.conds = append(p.conds, cmpNoLease(keyRange{free, key}))
		}
		free = gap
	}
	p.ops = append(p.ops, deleteOp(keyRange{gap, r.end}))
	p.conds = append(p.conds, cmpNoLease(keyRange{free, r.end}))
}

// minLeasedRun is the number of adjacent keys with a lease that one condition covers, so that they do not enlarge the
// transaction. The condition fails if all of them expire meanwhile.
const minLeasedRun = 100

// replaceExpiringRange restores a range that has keys with a TTL. Programs add such keys with each request, so the
// condition of replaceRange would never hold. Each operation checks its own keys instead. That misses a new key without
// a TTL directly beside a new key with one; the second read of Run finds it.
func (p *plan) replaceExpiringRange(r keyRange, keys []string, want map[string]string, current view) {
	isRestored := func(key string) bool {
		_, wanted := want[key]
		return wanted || current.keys[key].GetLease() == 0
	}
	if len(keys) > 0 && !slices.ContainsFunc(keys, isRestored) { // one condition serves any number of request IDs
		p.conds = append(p.conds, cmpLease(r, pb.Compare_NOT_EQUAL))
		return
	}
	gap := r.from
	for i, key := range keys {
		if key < gap { // a run has covered it
			continue
		}
		if gap < key {
			p.addUnlessLeased(keyRange{gap, key}, deleteOp(keyRange{gap, key}))
		}
		run := keys[i:]
		if end := slices.IndexFunc(run, isRestored); end >= 0 {
			run = run[:end]
		}
		if len(run) >= minLeasedRun {
			gap = run[len(run)-1] + "\x00"
			p.conds = append(p.conds, cmpLease(keyRange{key, gap}, pb.Compare_NOT_EQUAL))
			continue
		}
		gap = key + "\x00"
		op := deleteOp(keyRange{from: key})
		if value, wanted := want[key]; wanted {
			op = putOp(key, value)
		}
		p.addUnlessLeased(keyRange{from: key}, op)
	}
	p.addUnlessLeased(keyRange{gap, r.end}, deleteOp(keyRange{gap, r.end}))
}

// addUnlessLeased adds an operation that is skipped if a key in r has a lease.
func (p *plan) addUnlessLeased(r keyRange, op *pb.RequestOp) {
	p.ops = append(p.ops, txnOp(&pb.TxnRequest{Compare: []*pb.Compare{cmpNoLease(r)}, Success: []*pb.RequestOp{op}}))
}

// sortedKeys returns the keys that the snapshot or the store has.
func sortedKeys(want map[string]string, current view) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(want)), maps.Keys(current.keys))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// addSettings adds a new version for each setting whose value differs. head says who writes, and when.
func (p *plan) addSettings(want map[string]string, current view, head settingform.Header) error {
	for _, key := range settingRange.filter(sortedKeys(want, current)) {
		if !settingform.IsCurrentKey(key) {
			continue
		}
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
		name, _ := url.PathUnescape(strings.TrimSuffix(strings.TrimPrefix(key, settingform.CurrentRoot), "/now"))
		p.settings = append(p.settings, Change{Name: name, Setting: true, Deleted: old.Deleted})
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

func cmpNoLease(s keyRange) *pb.Compare { return cmpLease(s, pb.Compare_EQUAL) }

// cmpLease compares the lease of each key in s with 0. An empty range counts as one key without a lease.
func cmpLease(s keyRange, result pb.Compare_CompareResult) *pb.Compare {
	return &pb.Compare{Key: []byte(s.from), RangeEnd: []byte(s.end), Target: pb.Compare_LEASE, Result: result, TargetUnion: &pb.Compare_Lease{}}
}

func txnOp(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

func putOp(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

func deleteOp(s keyRange) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(s.from), RangeEnd: []byte(s.end)}}}
}
