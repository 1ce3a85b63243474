package inprocess

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/space"
)

func TestDescribe(t *testing.T) {
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("read")}}}
	del := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("gone")}}}
	otherwise := func(ops ...*pb.RequestOp) *pb.TxnRequest {
		return &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("compared")}}, Failure: ops}
	}
	nested := func(op *pb.RequestOp) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: otherwise(op)}}
	}
	type facts struct {
		writes, takesSpace, reserve bool
		key                         string
	}
	for _, c := range []struct {
		req  any
		want facts
	}{
		{&pb.RangeRequest{}, facts{}},
		{&pb.LeaseGrantRequest{}, facts{writes: true, takesSpace: true}},
		{&pb.LeaseRevokeRequest{}, facts{writes: true}},
		{put("k").GetRequestPut(), facts{true, true, false, "k"}},
		{put(internalPrefix + "sys/k").GetRequestPut(), facts{true, true, true, internalPrefix + "sys/k"}},
		{otherwise(), facts{key: "compared"}},
		{otherwise(nested(get)), facts{key: "read"}},
		{otherwise(nested(del)), facts{writes: true, key: "gone"}},
		{otherwise(get, nested(put("k"))), facts{true, true, false, "read"}},
		{otherwise(&pb.RequestOp{}), facts{writes: true, key: "compared"}},
	} {
		r := Describe(t.Context(), c.req)
		if got := (facts{r.Writes, r.TakesSpace, r.Reserve, string(r.firstKey)}); got != c.want {
			t.Errorf("%v: %+v, want %+v", c.req, got, c.want)
		}
		if r.TakesSpace && !Describe(space.Reserve(t.Context()), c.req).Reserve {
			t.Errorf("%v may not use the reserve, although it has the mark", c.req)
		}
	}
}

// A flood of transactions must not keep out the claims of locks.
func TestCommitsAreData(t *testing.T) {
	leased := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte("1"), Lease: 7}}}
	}
	const marker = "/quorate/v1/topic/%/id/9c01b5e2d477.1.tx"
	for key, want := range map[string]classID{marker: classData, "/quorate/app/shop/" + marker: classData, "locks/a.tx": classClaims} {
		if got := Describe(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{leased("tokens/a"), leased(key)}}).class; got != want {
			t.Errorf("a write with %s counts as %v, want %v", key, got, want)
		}
	}
}
