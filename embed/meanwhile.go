package embed

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/clientslot"
)

// A guest (a node that the members of other nodes serve) may later get its own member. The new
// member has to copy the data first, which may take minutes. Until then, calls on the socket are
// still relayed to the other members. Otherwise the socket's clients would lose their locks.

// meanwhile returns the slot that answers on the socket, or nil if this member answers.
func (m *Member) meanwhile() *clientslot.Slot {
	s := m.cfg.Meanwhile
	if s == nil || m.hadQuorum() {
		return nil
	}
	if !s.Remote() {
		return nil
	}
	return s
}

func (m *Member) socketUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	s := m.meanwhile()
	if s == nil {
		return m.learnerUnary(ctx, req, info, next)
	}
	err = m.whileAlive(ctx, func(ctx context.Context) (err error) {
		resp, err = s.RelayCall(ctx, info.FullMethod, req)
		return err
	})
	return resp, err
}

func (m *Member) socketStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	s := m.meanwhile()
	if s == nil {
		return m.learnerStream(srv, ss, info, next)
	}
	return m.whileAlive(ss.Context(), func(ctx context.Context) error {
		return s.Relay(&boundStream{ServerStream: ss, ctx: ctx})
	})
}

// whileAlive makes a call that ends with the member. Otherwise Stop would wait for the call.
func (m *Member) whileAlive(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.life, cancel)()
	err := f(ctx)
	if err != nil && m.life.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}
	return err
}
