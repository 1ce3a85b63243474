package inprocess

import (
	"cmp"
	"context"
	"io"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"
)

// newStream returns a client stream of the messages that serve sends. It ends with ctx, with the member, and when serve
// returns; it keeps the store open meanwhile. A message waits until it is received, so at most one message is in
// memory.
func newStream[T any](
	ctx context.Context, memberCtx context.Context, store *storeGuard, serve func(grpc.ServerStreamingServer[T]) error,
) (grpc.ServerStreamingClient[T], error) {
	if memberCtx.Err() != nil {
		return nil, context.Cause(memberCtx)
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &receiver[T]{baseStream: baseStream{ctx: ctx}, memberCtx: memberCtx, messages: make(chan *T)}
	stop := context.AfterFunc(memberCtx, cancel)
	go func() {
		defer cancel()
		defer stop()
		_, err := WithStore(store, func() (_ any, err error) {
			debug.SetPanicOnFault(true) // see Call
			defer Caller{MemberCtx: memberCtx}.RecoverPanic(&err)
			return nil, serve(&sender[T]{ctx: ctx, messages: r.messages})
		})
		switch {
		case err == nil:
			err = io.EOF
		case memberCtx.Err() != nil:
			err = context.Cause(memberCtx)
		}
		r.err = err
		close(r.messages)
	}()
	return r, nil
}

// receiver is the caller's end of the stream.
type receiver[T any] struct {
	baseStream
	memberCtx context.Context
	messages  chan *T
	err       error // why the stream ended; written before parts is closed
}

func (r *receiver[T]) Recv() (*T, error) {
	var stuck <-chan time.Time
	for done := r.ctx.Done(); ; {
		select {
		case msg, ok := <-r.messages:
			if !ok {
				return nil, r.err
			}
			return msg, nil
		case <-done:
			done = nil
			stuck = time.After(cancelTimeout)
		case <-stuck:
			return nil, cmp.Or(context.Cause(r.memberCtx), stuckError(r.ctx))
		}
	}
}

func (r *receiver[T]) SendMsg(any) error { return nil }

func (r *receiver[T]) RecvMsg(m any) error {
	msg, err := r.Recv()
	if err != nil {
		return err
	}
	return CopyMessage(m, msg)
}

// sender is the service's end of the stream.
type sender[T any] struct {
	grpc.ServerStream // supplies the methods that no in-process caller uses
	ctx               context.Context
	messages          chan<- *T
}

func (s *sender[T]) Context() context.Context { return s.ctx }

func (s *sender[T]) Send(msg *T) error {
	select {
	case s.messages <- msg:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// lazyStream opens the stream at the first Recv. So errors come from Recv, as they do on a network connection.
type lazyStream[T any] struct {
	grpc.ServerStreamingClient[T]
	open func() (grpc.ServerStreamingClient[T], error)
}

func (l *lazyStream[T]) Recv() (_ *T, err error) {
	if l.ServerStreamingClient == nil {
		if l.ServerStreamingClient, err = l.open(); err != nil {
			l.ServerStreamingClient = nil
			return nil, err
		}
	}
	return l.ServerStreamingClient.Recv()
}
