package embed

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/wait"
)

// A proxy node may later get its own member, which may take minutes to catch up. Until then, calls on the socket are
// still proxied to other members. Otherwise the socket's clients would lose their locks.

// The same holds whenever remote members serve the process because this one is partitioned, lags or has no space. Only
// requests about the member itself stay local then.

// proxyFor returns the router to proxy method to, or nil if this member serves it.
func (m *Member) proxyFor(method string) *router.Router {
	rt := m.cfg.Meanwhile
	if rt == nil || !rt.Remote() || (m.hadQuorum() && !isDataMethod(method)) {
		return nil
	}
	return rt
}

// isDataMethod reports whether every member gives the same response to method.
func isDataMethod(method string) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	return slices.Contains([]string{"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease", "v3lockpb.Lock", "v3electionpb.Election"}, service)
}

func (m *Member) socketUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	local := func(ctx context.Context) (any, error) {
		return m.serveAfterHandover(ctx, req, func() (any, error) { return m.learnerUnary(ctx, req, info, next) })
	}
	if m.cfg.Meanwhile == nil || !wait.Closed(m.running) {
		return local(ctx)
	}
	if err := m.cfg.Meanwhile.CheckSocketCall(ctx); err != nil {
		return nil, err
	}
	rt, moved := m.proxyFor(info.FullMethod), false
	if rt == nil {
		rt = m.cfg.Meanwhile
		if resp, moved, err = router.TryLocal(ctx, rt, m, req, local); !moved {
			return resp, err
		}
	}
	err = m.callUntilStopped(ctx, func(ctx context.Context) (err error) {
		resp, err = rt.RelayCall(ctx, info.FullMethod, req)
		return err
	})
	return resp, err
}

func (m *Member) socketStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if m.proxyFor(info.FullMethod) == nil {
		m.awaitFirstLeader(ss.Context())
	}
	if m.cfg.Meanwhile == nil {
		return m.learnerStream(srv, ss, info, next)
	}
	ss, done := m.cfg.Meanwhile.TrackSocketStream(ss)
	defer done()
	drain := m.cfg.Meanwhile.Dismissed() // before the choice, so that no stream stays behind
	rt := m.proxyFor(info.FullMethod)
	if rt == nil {
		return serveUntilDrained(drain, ss, info.FullMethod, func(ss grpc.ServerStream) error { return m.learnerStream(srv, ss, info, next) })
	}
	return m.callUntilStopped(ss.Context(), func(ctx context.Context) error {
		return rt.Relay(&contextStream{ServerStream: ss, ctx: ctx})
	})
}

// callUntilStopped cancels f when the member stops. Otherwise Stop would wait for it.
func (m *Member) callUntilStopped(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	err := f(ctx)
	if err != nil && m.ctx.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}
	return err
}
