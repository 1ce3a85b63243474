package tenant

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/etcderr"
)

type kvService struct {
	pb.UnimplementedKVServer
	*Namespace
}

func (s kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := s.keyspace.prefixRange(&r.Key, &r.RangeEnd); err != nil {
		return nil, err
	}
	resp, err := s.kv.Range(ctx, r)
	s.keyspace.strip(resp.GetKvs()...)
	return resp, err
}

func (s kvService) RangeStream(r *pb.RangeRequest, out grpc.ServerStreamingServer[pb.RangeStreamResponse]) error {
	if err := s.keyspace.prefixRange(&r.Key, &r.RangeEnd); err != nil {
		return err
	}
	ctx := storeContext(out.Context())
	if !r.Serializable { // the stream has no timeout, so first wait for a majority with a timeout
		callCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := s.kv.Range(callCtx, &pb.RangeRequest{Key: r.Key, CountOnly: true})
		cancel()
		if err != nil {
			return err
		}
	}
	free, err := reserveResponse(ctx, &s.memory.streamed, min(s.estimateReadBytes(r), 2*s.cfg.MaxRequest)) // one part at a time
	if err != nil {
		return err
	}
	defer free()
	return forEachChunk(ctx, s.kv, r, func(resp *pb.RangeStreamResponse) error {
		s.keyspace.strip(resp.GetRangeResponse().GetKvs()...)
		return out.Send(resp)
	})
}

// forEachChunk streams a range.
func forEachChunk(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest, each func(*pb.RangeStreamResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, err := kv.RangeStream(ctx, r)
	for err == nil {
		var resp *pb.RangeStreamResponse
		if resp, err = in.Recv(); err == nil {
			err = each(resp)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (s kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if err := s.keyspace.prefixPut(r); err != nil {
		return nil, err
	}
	cost, err := s.preparePut(ctx, r)
	if err == nil {
		err = s.charge(ctx, r, cost)
	}
	if err != nil {
		return nil, err
	}
	resp, err := s.kv.Put(ctx, r)
	if etcderr.NoEffect(err) {
		s.quota.refund(cost)
	}
	s.keyspace.strip(resp.GetPrevKv())
	return resp, err
}

func (s kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if err := s.keyspace.prefixRange(&r.Key, &r.RangeEnd); err != nil {
		return nil, err
	}
	resp, err := s.kv.DeleteRange(ctx, r)
	s.keyspace.strip(resp.GetPrevKvs()...)
	return resp, err
}

func (s kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	var puts []*pb.PutRequest
	err := s.keyspace.prefixTxn(r, s.cfg.MaxTxnOps, &puts)
	if err != nil {
		return nil, err
	}
	if err := bounds.CheckTxn(ctx, s.kv, r); err != nil {
		return nil, err
	}
	costs := make(map[*pb.PutRequest]int64, len(puts))
	for _, p := range puts {
		if costs[p], err = s.preparePut(ctx, p); err != nil {
			return nil, err
		}
	}
	limit := txnCost(r, nil, costs)
	if err := s.charge(ctx, r, limit); err != nil {
		return nil, err
	}
	resp, err := s.kv.Txn(ctx, r)
	if err == nil {
		s.quota.refund(limit - txnCost(r, resp, costs))
	} else if etcderr.NoEffect(err) {
		s.quota.refund(limit)
	}
	s.keyspace.stripTxn(resp)
	return resp, err
}

// preparePut makes sure that a put can use only a lease of the application. It returns the bytes that the
// put adds to the store. The key of r must already have the prefix.
func (s kvService) preparePut(ctx context.Context, r *pb.PutRequest) (cost int64, err error) {
	if r.Lease, err = s.leases.resolve(ctx, r.Lease); err != nil {
		return 0, err
	}
	value := r.Value
	if r.IgnoreValue { // the store writes the old value once more
		old, err := s.kv.Range(ctx, &pb.RangeRequest{Key: r.Key, Serializable: true})
		if err != nil {
			return 0, err
		}
		for _, kv := range old.Kvs {
			value = kv.Value
		}
	}
	return keyCost(r.Key, value), nil
}

// charge charges a write to the quota. It refuses a write that exceeds the request size limit or the quota.
func (s kvService) charge(ctx context.Context, r proto.Message, cost int64) error {
	if cost > 0 && int64(proto.Size(r)) > s.cfg.MaxRequest {
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return s.quota.charge(ctx, cost)
}

// txnCost returns the bytes that a transaction added, according to resp. If resp is nil, it returns the maximum.
func txnCost(r *pb.TxnRequest, resp *pb.TxnResponse, costs map[*pb.PutRequest]int64) int64 {
	branch := func(ops []*pb.RequestOp) (sum int64) {
		for i, op := range ops {
			sum += costs[op.GetRequestPut()]
			if inner := op.GetRequestTxn(); inner != nil {
				var innerResp *pb.TxnResponse
				if i < len(resp.GetResponses()) {
					innerResp = resp.Responses[i].GetResponseTxn()
				}
				sum += txnCost(inner, innerResp, costs)
			}
		}
		return sum
	}
	switch {
	case resp == nil:
		return max(branch(r.Success), branch(r.Failure))
	case resp.Succeeded:
		return branch(r.Success)
	}
	return branch(r.Failure)
}

// Compact does nothing: the whole cluster shares one history, and the node compacts it automatically.
func (s kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := s.kv.Range(ctx, &pb.RangeRequest{Key: s.keyspace.prefix, CountOnly: true})
	if err == nil && r.Revision > resp.Header.Revision {
		err = rpctypes.ErrGRPCFutureRev
	}
	return &pb.CompactionResponse{Header: resp.GetHeader()}, err
}
