package recipes_test

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// touched is what an operation may put and delete.
type touched struct {
	puts    [][]byte
	deletes [][2][]byte // from, to; to is empty for one key
}

// findPutAndDelete returns a key that the operations, of one transaction, both delete and
// put: after a compaction at that revision etcd has lost it (etcd#22376).
func findPutAndDelete(ops []*pb.RequestOp) (key string, all touched) {
	for _, op := range ops {
		var t touched
		switch r := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			t.puts = append(t.puts, r.RequestPut.Key)
		case *pb.RequestOp_RequestDeleteRange:
			t.deletes = append(t.deletes, [2][]byte{r.RequestDeleteRange.Key, r.RequestDeleteRange.RangeEnd})
		case *pb.RequestOp_RequestTxn: // either branch may be the one
			for _, branch := range [][]*pb.RequestOp{r.RequestTxn.Success, r.RequestTxn.Failure} {
				k, b := findPutAndDelete(branch)
				if k != "" {
					return k, all
				}
				t.puts, t.deletes = append(t.puts, b.puts...), append(t.deletes, b.deletes...)
			}
		}
		for _, pair := range [][2]touched{{t, all}, {all, t}} {
			for _, p := range pair[0].puts {
				for _, d := range pair[1].deletes {
					if bytes.Equal(p, d[0]) || (len(d[1]) > 0 && bytes.Compare(p, d[0]) >= 0 && bytes.Compare(p, d[1]) < 0) {
						return string(p), all
					}
				}
			}
		}
		all.puts, all.deletes = append(all.puts, t.puts...), append(all.deletes, t.deletes...)
	}
	return "", all
}

func TestFindPutAndDelete(t *testing.T) {
	put, del := clientv3.OpPut("b", ""), clientv3.OpDelete("b")
	txn := func(then, els clientv3.Op) clientv3.Op {
		return clientv3.OpTxn(nil, []clientv3.Op{then}, []clientv3.Op{els})
	}
	for _, tt := range []struct {
		ops  []clientv3.Op
		want string
	}{
		{[]clientv3.Op{put, clientv3.OpDelete("a")}, ""},
		{[]clientv3.Op{put, del}, "b"},
		{[]clientv3.Op{clientv3.OpDelete("a", clientv3.WithPrefix()), put}, ""},
		{[]clientv3.Op{clientv3.OpDelete("a", clientv3.WithRange("c")), put}, "b"},
		{[]clientv3.Op{txn(put, del)}, ""},
		{[]clientv3.Op{txn(put, put), txn(del, put)}, "b"},
		{[]clientv3.Op{del, txn(clientv3.OpGet("b"), put)}, "b"},
	} {
		var ops []*pb.RequestOp
		for _, op := range tt.ops {
			ops = append(ops, requestOp(op))
		}
		if got, _ := findPutAndDelete(ops); got != tt.want {
			t.Errorf("%v: %q, want %q", tt.ops, got, tt.want)
		}
	}
}

func requestOp(op clientv3.Op) *pb.RequestOp {
	switch {
	case op.IsPut():
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: op.KeyBytes()}}}
	case op.IsDelete():
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
			RequestDeleteRange: &pb.DeleteRangeRequest{Key: op.KeyBytes(), RangeEnd: op.RangeBytes()},
		}}
	case op.IsTxn():
		_, then, els := op.Txn()
		r := &pb.TxnRequest{}
		for _, o := range then {
			r.Success = append(r.Success, requestOp(o))
		}
		for _, o := range els {
			r.Failure = append(r.Failure, requestOp(o))
		}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: op.KeyBytes()}}}
}
