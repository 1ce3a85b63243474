package inprocess

import (
	"bytes"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// cloningKV returns responses that callers may modify, as a network connection does. In process, etcd returns its own
// memory in two places:
//   - A keys-only read returns the keys of the store's index. A program that edits such a
//     key, for example to find the next page, would rename it on this member alone.
//   - A put that keeps the value and returns the previous one shares those bytes with all
//     watches of the key.
//
// All other parts of a response are decoded or built for that response.
type cloningKV struct {
	pb.KVClient
	server    pb.KVServer
	memberCtx context.Context
	store     *storeGuard
}

func (k cloningKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	r, err := k.KVClient.Range(ctx, in, o...)
	if in.KeysOnly {
		cloneKeys(r.GetKvs())
	}
	return r, err
}

// RangeStream is missing in etcd's adapter. The request is cloned because the service changes it.
func (k cloningKV) RangeStream(ctx context.Context, in *pb.RangeRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[pb.RangeStreamResponse], error) {
	return newStream(ctx, k.memberCtx, k.store, func(out grpc.ServerStreamingServer[pb.RangeStreamResponse]) error {
		return k.server.RangeStream(proto.Clone(in).(*pb.RangeRequest), cloningStream{out})
	})
}

type cloningStream struct {
	grpc.ServerStreamingServer[pb.RangeStreamResponse]
}

func (s cloningStream) Send(r *pb.RangeStreamResponse) error {
	cloneKeys(r.GetRangeResponse().GetKvs())
	return s.ServerStreamingServer.Send(r)
}

func (k cloningKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	r, err := k.KVClient.Put(ctx, in, o...)
	cloneValue(r.GetPrevKv())
	return r, err
}

func (k cloningKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	r, err := k.KVClient.Txn(ctx, in, o...)
	cloneResponses(r.GetResponses())
	return r, err
}

func cloneResponses(ops []*pb.ResponseOp) {
	for _, op := range ops {
		switch r := op.GetResponse().(type) {
		case *pb.ResponseOp_ResponseRange:
			cloneKeys(r.ResponseRange.GetKvs())
		case *pb.ResponseOp_ResponsePut:
			cloneValue(r.ResponsePut.GetPrevKv())
		case *pb.ResponseOp_ResponseTxn:
			cloneResponses(r.ResponseTxn.GetResponses())
		}
	}
}

// cloneKeys copies the keys that have no value. That covers all keys that come from the store's index.
func cloneKeys(kvs []*mvccpb.KeyValue) {
	for _, kv := range kvs {
		if kv.Value == nil {
			kv.Key = bytes.Clone(kv.Key)
		}
	}
}

func cloneValue(kv *mvccpb.KeyValue) {
	if kv != nil {
		kv.Value = bytes.Clone(kv.Value)
	}
}
