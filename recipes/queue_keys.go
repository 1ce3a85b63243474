package recipes

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/backlog"
)

// Each item passes these functions. Those of clientv3 put each operation on the heap, copy its key and
// its value, and clone each comparison by reflection. These take the caller's bytes, which must not
// change afterwards.

var blankPut, blankDelete = clientv3.OpPut("", ""), clientv3.OpDelete("")

func putOp(key, value []byte) clientv3.Op {
	op := blankPut
	op.WithKeyBytes(key)
	op.WithValueBytes(value)
	return op
}

func deleteOp(key []byte) clientv3.Op {
	op := blankDelete
	op.WithKeyBytes(key)
	return op
}

// unchanged is the condition that the key was last written at revision mod.
func unchanged(key []byte, mod int64) (cmp clientv3.Cmp) {
	c := cmp.GetCompare()
	c.Key, c.Target, c.Result, c.TargetUnion = key, pb.Compare_MOD, pb.Compare_EQUAL, &pb.Compare_ModRevision{ModRevision: mod}
	return cmp
}

// itemBytes is itemKey as bytes.
func (q *queue) itemBytes(id string) []byte {
	const part = "q/" + backlog.ItemPart
	return append(append(append(make([]byte, 0, len(q.prefix)+len(part)+len(id)), q.prefix...), part...), id...)
}
