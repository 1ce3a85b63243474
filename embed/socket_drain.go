package embed

import (
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// While other members serve the node, new calls on its socket are proxied to them. Open watch and keep-alive streams
// would stay behind. So the member drains them: they fail as on a broken connection, and their clients reopen them.

var errDrained = status.Error(codes.Unavailable, "quorate: another member serves this socket now")

// finalProgressTimeout is how long a draining watch stream waits for its last progress response.
const finalProgressTimeout = time.Second

// awaitFirstLeader holds back a stream that requires a leader for the time of an election, if the member has only
// just started. etcd would not have accepted the connection yet, so its clients lose no watch by a restart.
func (m *Member) awaitFirstLeader(ctx context.Context) {
	if m.hadQuorum() || !inprocess.IncomingRequiresLeader(ctx) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*m.cfg.Election)
	defer cancel()
	_ = m.awaitQuorum(ctx, nil) // without a leader the stream is refused as usual
}

// serveUntilDrained serves a watch or keep-alive stream until drain is closed. Other streams are not drained.
func serveUntilDrained(drain <-chan struct{}, ss grpc.ServerStream, method string, serve func(grpc.ServerStream) error) error {
	if method != pb.Watch_Watch_FullMethodName && method != pb.Lease_LeaseKeepAlive_FullMethodName {
		return serve(ss)
	}
	ctx, cancel := context.WithCancelCause(ss.Context())
	var bound grpc.ServerStream = &contextStream{ServerStream: ss, ctx: ctx}
	progressSent := make(chan struct{}, 1)
	if method == pb.Watch_Watch_FullMethodName {
		w := &drainingWatchStream{ServerStream: bound, drain: drain, progressSent: progressSent, requests: make(chan watchRequest)}
		go w.receive() // exits with the stream, which gRPC closes when this call returns
		bound = w
	} else {
		wait.Signal(progressSent)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-drain:
		case <-ctx.Done():
			return
		}
		select {
		case <-progressSent:
		case <-time.After(finalProgressTimeout):
		case <-ctx.Done():
		}
		cancel(errDrained)
	})
	err := serve(bound)
	cancel(nil)
	wg.Wait()
	if context.Cause(ctx) == errDrained {
		return errDrained
	}
	return err
}

// drainingWatchStream requests progress before it is drained. Otherwise an idle watch would resume at its last event,
// which may be compacted.
type drainingWatchStream struct {
	grpc.ServerStream
	drain        <-chan struct{}
	requested    bool          // owned by the caller of RecvMsg
	progressSent chan struct{} // signals a progress response after drain was closed
	requests     chan watchRequest
}

type watchRequest struct {
	*pb.WatchRequest
	err error
}

func (w *drainingWatchStream) receive() {
	for {
		r := watchRequest{WatchRequest: &pb.WatchRequest{}}
		r.err = w.ServerStream.RecvMsg(r.WatchRequest)
		select {
		case w.requests <- r:
		case <-w.Context().Done():
			return
		}
		if r.err != nil {
			return
		}
	}
}

func (w *drainingWatchStream) RecvMsg(to any) error {
	drain := w.drain
	if w.requested {
		drain = nil
	}
	select {
	case r := <-w.requests:
		if r.err != nil {
			return r.err
		}
		return inprocess.CopyMessage(to, r.WatchRequest)
	case <-drain:
		w.requested = true
		return inprocess.CopyMessage(to, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	case <-w.Context().Done():
		return status.FromContextError(w.Context().Err()).Err()
	}
}

func (w *drainingWatchStream) SendMsg(m any) error {
	err := w.ServerStream.SendMsg(m)
	if r, ok := m.(*pb.WatchResponse); ok && isStreamProgress(r) && wait.Closed(w.drain) {
		wait.Signal(w.progressSent)
	}
	return err
}
