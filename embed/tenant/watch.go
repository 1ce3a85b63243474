package tenant

import (
	"context"
	"errors"
	"io"
	"strconv"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/bounds"
)

type watchService struct {
	pb.UnimplementedWatchServer
	*Namespace
	streams atomic.Int64 // how many streams were opened
}

func (s *watchService) Watch(out pb.Watch_WatchServer) error {
	// A request for progress reaches all watches with the same metadata, so each stream gets unique metadata.
	ctx := metadata.AppendToOutgoingContext(storeContext(out.Context()), "quorate-app-stream", s.cfg.Name+"/"+strconv.FormatInt(s.streams.Add(1), 10))
	ctx, cancel := context.WithCancelCause(s.memory.events.NewContext(ctx)) // strip changes no bytes
	defer cancel(nil)
	in, err := s.watch.Watch(ctx)
	if err != nil {
		return err
	}
	var fragments atomic.Bool // a watch of this stream has asked for them
	s.wg.Go(func() {          // this goroutine ends at the latest when the handler returns
		if err := s.forwardRequests(out, in, &fragments); !errors.Is(err, io.EOF) { // JSON clients send once, then only read
			cancel(err)
		}
	})
	for {
		resp, err := in.Recv()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		case resp.CancelReason == rpctypes.ErrStopped.Error(): // clients resume only if the whole stream ends
			return rpctypes.ErrGRPCStopped
		case resp.CancelReason == rpctypes.ErrNoLeader.Error():
			return rpctypes.ErrGRPCNoLeader
		}
		for _, e := range resp.Events {
			s.keyspace.strip(e.Kv, e.PrevKv)
		}
		for fragments.Load() {
			n := fragmentLen(resp.Events)
			if n == len(resp.Events) {
				break
			}
			if err := out.Send(&pb.WatchResponse{Header: resp.Header, WatchId: resp.WatchId, Events: resp.Events[:n], Fragment: true}); err != nil {
				return err
			}
			resp.Events = resp.Events[n:]
		}
		if err := out.Send(resp); err != nil {
			return err
		}
	}
}

// fragmentLen returns how many events fit into one fragment: at least one, if there are any.
func fragmentLen(events []*mvccpb.Event) (n int) {
	for size := 0; n < len(events); n++ {
		size += proto.Size(events[n])
		if size > bounds.DefaultRequestBytes && n > 0 {
			break
		}
	}
	return n
}

// forwardRequests forwards the caller's requests to the store.
func (s *watchService) forwardRequests(from pb.Watch_WatchServer, to pb.Watch_WatchClient, fragments *atomic.Bool) error {
	for {
		r, err := from.Recv()
		if err != nil {
			return err
		}
		switch r := r.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			fragments.CompareAndSwap(false, r.CreateRequest.Fragment)
			err = s.keyspace.prefixWatch(r.CreateRequest)
		case *pb.WatchRequest_CancelRequest, *pb.WatchRequest_ProgressRequest:
		default:
			continue // as etcd does
		}
		if err == nil {
			err = to.Send(r)
		}
		if err != nil {
			return err
		}
	}
}
