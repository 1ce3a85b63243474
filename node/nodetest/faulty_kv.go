package nodetest

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// faultyKV injects faults into the KV calls of a process.
type faultyKV struct {
	pb.KVClient
	l *link
}

func (l *link) kv(next pb.KVClient) pb.KVClient { return &faultyKV{KVClient: next, l: l} }

func (k *faultyKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	method, at := "range", atRead
	if in.GetSerializable() {
		method, at = "local-range", atLocal
	}
	return callWithFaults(ctx, k.l, method, at, func(ctx context.Context) (*pb.RangeResponse, error) { return k.KVClient.Range(ctx, in, o...) })
}

func (k *faultyKV) RangeStream(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (pb.KV_RangeStreamClient, error) {
	method, at := "range-stream", atRead
	if in.GetSerializable() {
		method, at = "local-range-stream", atLocal
	}
	return callWithFaults(ctx, k.l, method, at, func(ctx context.Context) (pb.KV_RangeStreamClient, error) {
		return k.KVClient.RangeStream(ctx, in, o...)
	})
}

func (k *faultyKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	return callWithFaults(ctx, k.l, "put", atPut, func(ctx context.Context) (*pb.PutResponse, error) { return k.KVClient.Put(ctx, in, o...) })
}

func (k *faultyKV) DeleteRange(ctx context.Context, in *pb.DeleteRangeRequest, o ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
	return callWithFaults(ctx, k.l, "delete", atWrite, func(ctx context.Context) (*pb.DeleteRangeResponse, error) {
		return k.KVClient.DeleteRange(ctx, in, o...)
	})
}

func (k *faultyKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	method, at := "txn", atWrite
	if !anyOp(in, isWrite) {
		method, at = "read-txn", atRead
		if !anyOp(in, isLinearizable) {
			method, at = "local-read-txn", atLocal
		}
	} else if anyOp(in, isPut) {
		at = atPut
	}
	return callWithFaults(ctx, k.l, method, at, func(ctx context.Context) (*pb.TxnResponse, error) { return k.KVClient.Txn(ctx, in, o...) })
}

func (k *faultyKV) Compact(ctx context.Context, in *pb.CompactionRequest, o ...grpc.CallOption) (*pb.CompactionResponse, error) {
	return callWithFaults(ctx, k.l, "compact", atWrite, func(ctx context.Context) (*pb.CompactionResponse, error) {
		return k.KVClient.Compact(ctx, in, o...)
	})
}

// anyOp reports whether an operation in either branch of t matches, at any depth.
func anyOp(t *pb.TxnRequest, match func(*pb.RequestOp) bool) bool {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			if txn := op.GetRequestTxn(); (txn != nil && anyOp(txn, match)) || (txn == nil && match(op)) {
				return true
			}
		}
	}
	return false
}

func isWrite(op *pb.RequestOp) bool        { return op.GetRequestRange() == nil }
func isLinearizable(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() }
func isPut(op *pb.RequestOp) bool          { return op.GetRequestPut() != nil }
