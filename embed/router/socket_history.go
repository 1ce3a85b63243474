package router

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/wait"
)

// A client on the socket reconnects after a restart, and resumes its watches at their old revisions. If the data was
// replaced meanwhile, it misses changes. The new member cannot recognise such a watch, so the old one must end it.

// flushDelay is how long gRPC gets to write the last responses before the socket closes. It has no call to flush them.
const flushDelay = 250 * time.Millisecond

// socketWatches are the watch streams on the socket.
type socketWatches struct {
	seals atomic.Int32 // positive while the data is about to be replaced

	mu      sync.Mutex
	streams map[*trackedStream]struct{}
}

// CheckpointSocketWatches sends the current revision to the watches on the member's socket. Call it before a restart
// on the same data. Otherwise an idle watch resumes at its last event, which may have been compacted.
func (rt *Router) CheckpointSocketWatches() {
	rt.socket.mu.Lock()
	connected := len(rt.socket.streams) > 0
	rt.socket.mu.Unlock()
	if connected {
		previous := rt.dismissal.Swap(newDismissal())
		previous.cancel() // see Dismissed
		wait.Sleep(rt.ctx, flushDelay)
	}
}

// ReplaceHistory ends all watches as compacted, also on the socket, and ends the keep-alives of this process. Call it
// before the data is replaced. stop must remove the router's target and close the socket; its error is returned.
func (rt *Router) ReplaceHistory(stop func() error) error {
	unseal := rt.SealSocket()
	defer unseal()
	defer rt.advanceEpochs() // only after stop, or the owners of the watches would read the old data again
	return stop()
}

// SealSocket ends the socket's watches as compacted, and rejects its calls until unseal is called. Close the socket
// before that. Calls may overlap.
func (rt *Router) SealSocket() (unseal func()) {
	rt.socket.seals.Add(1)
	rt.socket.mu.Lock()
	connected := len(rt.socket.streams) > 0
	for stream := range rt.socket.streams {
		stream.cancelling.Go(stream.cancelWatches) // blocks if the client does not read
	}
	rt.socket.mu.Unlock()
	if connected {
		wait.Sleep(rt.ctx, flushDelay)
	}
	return func() { rt.socket.seals.Add(-1) }
}

// CheckSocketCall returns an error for a call on the socket during [Router.SealSocket]. A client whose watch has just
// ended must not read the old data again. The error comes late enough for etcd's client to retry until the next start.
func (rt *Router) CheckSocketCall(ctx context.Context) error {
	if rt.socket.seals.Load() == 0 {
		return nil
	}
	wait.Sleep(ctx, flushDelay)
	return rpctypes.ErrGRPCStopped
}

// TrackSocketStream wraps a stream on the socket so that [Router.SealSocket] can end its watches. Call done before
// the stream's handler returns.
func (rt *Router) TrackSocketStream(ss grpc.ServerStream) (_ grpc.ServerStream, done func()) {
	if method, _ := grpc.MethodFromServerStream(ss); method != pb.Watch_Watch_FullMethodName {
		return ss, func() {}
	}
	stream := &trackedStream{ServerStream: ss, open: map[int64]struct{}{}}
	rt.socket.mu.Lock()
	defer rt.socket.mu.Unlock()
	stream.muted = rt.socket.seals.Load() > 0
	rt.socket.streams[stream] = struct{}{}
	return stream, func() {
		rt.socket.mu.Lock()
		delete(rt.socket.streams, stream)
		rt.socket.mu.Unlock()
		stream.cancelling.Wait()
	}
}

// A trackedStream knows the IDs of its open watches.
type trackedStream struct {
	grpc.ServerStream
	cancelling sync.WaitGroup

	mu    sync.Mutex // also serializes sends
	open  map[int64]struct{}
	muted bool // responses are dropped, so the client creates its new watches again after it has reconnected
}

func (t *trackedStream) SendMsg(m any) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, _ := m.(*pb.WatchResponse)
	switch {
	case t.muted:
		return nil
	case r.GetCanceled():
		delete(t.open, r.WatchId)
	case r.GetCreated():
		t.open[r.WatchId] = struct{}{}
	}
	return t.ServerStream.SendMsg(m)
}

func (t *trackedStream) cancelWatches() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.muted = true
	for _, id := range slices.Sorted(maps.Keys(t.open)) {
		// An error means that the client has disconnected.
		_ = t.ServerStream.SendMsg(&pb.WatchResponse{Header: &pb.ResponseHeader{}, WatchId: id, Canceled: true, CompactRevision: 1})
	}
}
