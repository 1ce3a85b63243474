package router

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/wait"
)

// NewClient returns an independent client. Its Close ends its own calls and streams, and nothing else, and its progress
// requests reach only its own watches. [Router.Close] ends it too.
func (rt *Router) NewClient() *clientv3.Client {
	conn := &scopedConn{routerConn: routerConn{rt}}
	c := inprocess.NewForwardingClient(majority.WithSource(rt.ctx, rt), zap.NewNop(), conn)
	conn.ctx = c.Ctx()
	watcher := &scopedWatcher{Watcher: rt.watcher.newWatcher()}
	watcher.ctx, watcher.cancel = context.WithCancel(c.Ctx())
	lease := rt.newLease(pb.NewLeaseClient(conn), c)

	c.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(conn), c)
	c.Lease = lease
	c.Watcher = watcher
	setAdminServices(c, conn)
	c.SetEndpoints(rt.internal.Endpoints()...)
	context.AfterFunc(c.Ctx(), func() {
		if rt.ctx.Err() != nil { // otherwise the client's own Close is running
			lease.Close()
			c.ActiveConnection().Close()
		}
	})
	return c
}

// A scopedConn is a connection to the router that fails once ctx is cancelled.
type scopedConn struct {
	routerConn
	ctx context.Context
}

func (c *scopedConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if c.ctx.Err() != nil {
		return status.FromContextError(c.ctx.Err()).Err()
	}
	ctx, cancel := wait.MergeCancel(ctx, c.ctx)
	defer cancel()
	return c.routerConn.Invoke(ctx, method, in, out, opts...)
}

func (c *scopedConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if c.ctx.Err() != nil {
		return nil, status.FromContextError(c.ctx.Err()).Err()
	}
	ctx, cancel := wait.MergeCancel(ctx, c.ctx)
	s, err := c.routerConn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(ctx, cancel)
	return scopedStream{s, cancel}, nil
}

// A scopedStream detaches from its client when it ends.
type scopedStream struct {
	grpc.ClientStream
	cancel context.CancelFunc
}

func (s scopedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		s.cancel()
	}
	return err
}

// A scopedWatcher opens watches on the router, and closes only those.
type scopedWatcher struct {
	clientv3.Watcher
	ctx    context.Context
	cancel context.CancelFunc

	mu         sync.Mutex // orders the start of forwarders and Close
	forwarders sync.WaitGroup
}

func (w *scopedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	ctx, cancel := wait.MergeCancel(ctx, w.ctx)
	in := w.Watcher.Watch(ctx, key, opts...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		cancel()
		return closedWatch()
	}
	out := make(chan clientv3.WatchResponse)
	w.forwarders.Go(func() {
		defer close(out)
		defer cancel()
		for r := range in {
			select {
			case out <- r:
			case <-ctx.Done():
				return
			}
		}
	})
	return out
}

func (w *scopedWatcher) Close() error {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.forwarders.Wait()
	return nil
}
