package router

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// socketDrainTimeout is how long the calls in flight may delay the end of [Router.Serve].
const socketDrainTimeout = 250 * time.Millisecond

// Serve answers etcd's protocol on l until the returned function is called. Each call is routed like a call of the
// router's client, with the same rules. So other processes of this machine need neither a local member nor their own
// connection to a remote member.
//
// stop lets the calls in flight return, and tells streams to reconnect: a member may be about to take over the socket.
func (rt *Router) Serve(l net.Listener) (stop func()) {
	serving, endStreams := context.WithCancel(context.Background())
	handle := func(_ any, from grpc.ServerStream) error { return rt.serveUntil(serving, from) }
	srv := grpc.NewServer(grpc.UnknownServiceHandler(handle), grpc.MaxRecvMsgSize(math.MaxInt32))
	ctx, closeConns := context.WithCancel(context.Background())
	served := make(chan struct{})
	go func() {
		defer close(served)
		srv.Serve(listen.WithContext(ctx, l))
	}()
	return func() {
		defer closeConns()
		defer time.AfterFunc(socketDrainTimeout, closeConns).Stop()
		endStreams()
		srv.GracefulStop()
		<-served
	}
}

// serveUntil serves one call. If that is a stream which has no end of its own, it fails when serving is done.
func (rt *Router) serveUntil(serving context.Context, from grpc.ServerStream) error {
	if name, _ := grpc.MethodFromServerStream(from); name != pb.Watch_Watch_FullMethodName && name != pb.Lease_LeaseKeepAlive_FullMethodName {
		return rt.serveSocket(from)
	}
	ctx, cancel := wait.MergeCancel(from.Context(), serving)
	defer cancel()
	err := rt.serveSocket(boundStream{from, ctx})
	if serving.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}
	return err
}

// A boundStream is a stream with another context.
type boundStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s boundStream) Context() context.Context { return s.ctx }

func (rt *Router) serveSocket(from grpc.ServerStream) error {
	if err := rt.CheckSocketCall(from.Context()); err != nil {
		return err
	}
	from, done := rt.TrackSocketStream(from)
	defer done()
	return rt.Relay(from)
}

// RelayCall forwards another process's unary call through the router. It is for a gRPC server that has already decoded
// req.
func (rt *Router) RelayCall(ctx context.Context, name string, req any) (any, error) {
	method := findMethod(name)
	if method == nil {
		return nil, status.Error(codes.Unimplemented, name)
	}
	_, out, err := messageFactories(method)
	if err != nil {
		return nil, status.Error(codes.Unimplemented, err.Error())
	}
	resp := out()
	if err := (routerConn{rt}).Invoke(relayContext(ctx), name, req, resp); err != nil {
		return nil, failure.ToStatusError(err)
	}
	return resp, nil
}

// Relay forwards another process's call through the router, and passes on all messages in both directions.
func (rt *Router) Relay(from grpc.ServerStream) error { return relay(from, routerConn{rt}) }

func relay(from grpc.ServerStream, to grpc.ClientConnInterface) error {
	name, _ := grpc.MethodFromServerStream(from)
	method := findMethod(name)
	if method == nil {
		return status.Error(codes.Unimplemented, name)
	}
	in, out, err := messageFactories(method)
	if err != nil {
		return status.Error(codes.Unimplemented, err.Error())
	}
	ctx, cancel := context.WithCancel(relayContext(from.Context()))
	defer cancel()
	if !method.IsStreamingClient() && !method.IsStreamingServer() {
		req, resp := in(), out()
		if err := from.RecvMsg(req); err != nil {
			return err
		}
		if err := to.Invoke(ctx, name, req, resp); err != nil {
			return failure.ToStatusError(err)
		}
		return from.SendMsg(resp)
	}
	s, err := to.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, name)
	if err != nil {
		return failure.ToStatusError(err)
	}
	if !method.IsStreamingClient() {
		req := in()
		if err := from.RecvMsg(req); err != nil {
			return err
		}
		if err := s.SendMsg(req); err != nil {
			return failure.ToStatusError(err)
		}
	} else {
		go func() { // this goroutine ends with the caller's stream
			for {
				req := in()
				if from.RecvMsg(req) != nil {
					s.CloseSend()
					return
				}
				if s.SendMsg(req) != nil {
					return
				}
			}
		}()
	}
	for {
		resp := out()
		if err := s.RecvMsg(resp); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return failure.ToStatusError(err)
		}
		if err := from.SendMsg(resp); err != nil {
			return err
		}
	}
}

// relayContext carries over two flags of the caller: that it may use the reserve, and that it requires a leader.
func relayContext(ctx context.Context) context.Context {
	if space.MayUseReserve(ctx) {
		ctx = space.Reserve(ctx)
	}
	if !inprocess.IncomingRequiresLeader(ctx) {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// findMethod returns the descriptor of an etcd method, or nil if the method is unknown.
func findMethod(name string) protoreflect.MethodDescriptor {
	if name == "" {
		return nil
	}
	dotted := []byte(name[1:])
	for i, b := range dotted {
		if b == '/' {
			dotted[i] = '.'
		}
	}
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(dotted))
	if err != nil {
		return nil
	}
	method, _ := d.(protoreflect.MethodDescriptor)
	return method
}

func messageFactories(m protoreflect.MethodDescriptor) (in, out func() proto.Message, err error) {
	a, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
	if err != nil {
		return nil, nil, err
	}
	b, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
	return func() proto.Message { return a.New().Interface() }, func() proto.Message { return b.New().Interface() }, err
}
