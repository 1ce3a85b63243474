package recipes

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/tableform"
)

// recordsPerOp is how many tables one operation records. Nested operations share maxTxnOps with the outer ones.
const recordsPerOp = 10

// recordedTables are the tables whose record a client has written or found. A restore recognizes rows by these records,
// and a restore of all data may remove them. So each commit checks them; for a known one, a comparison is enough.
type recordedTables struct{ known sync.Map }

// ensure returns the comparisons or else the operations after which these tables have their records.
func (r *recordedTables) ensure(tables []string) (ifs []clientv3.Cmp, ops []clientv3.Op) {
	compare := len(tables) <= recordsPerOp && !slices.ContainsFunc(tables, r.isUnknown)
	for _, table := range tables {
		key := []byte(tableform.RecordRoot + table)
		if compare {
			exists := unchanged(key, 0)
			exists.GetCompare().Result = pb.Compare_GREATER
			ifs = append(ifs, exists)
		} else {
			ops = append(ops, clientv3.OpTxn([]clientv3.Cmp{unchanged(key, 0)}, []clientv3.Op{putOp(key, []byte(tableform.RecordValue))}, nil))
		}
	}
	if len(ops) <= recordsPerOp {
		return ifs, ops
	}
	var nested []clientv3.Op
	for chunk := range slices.Chunk(ops, recordsPerOp) {
		nested = append(nested, clientv3.OpTxn(nil, chunk, nil))
	}
	return nil, nested
}

func (r *recordedTables) isUnknown(table string) bool {
	_, known := r.known.Load(table)
	return !known
}

func (r *recordedTables) remember(tables []string) {
	for _, table := range tables {
		r.known.LoadOrStore(table, true)
	}
}

func (r *recordedTables) forget(tables []string) {
	for _, table := range tables {
		r.known.Delete(table)
	}
}

// writtenTables returns the tables whose rows tx writes, in order.
func (tx *Tx) writtenTables() (tables []string) {
	for key := range tx.written {
		tables = append(tables, tableform.TableOf(key))
	}
	slices.Sort(tables)
	return slices.Compact(tables)
}
