package inprocess

import (
	"cmp"
	"context"
	"io"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"
)

// stream returns a client stream of the messages that serve sends. It ends with ctx,
// with the member, and when serve returns; it keeps the store open meanwhile. A message
// waits until it is received, so at most one message is in memory.
func stream[T any](ctx context.Context, life context.Context, store *store, serve func(grpc.ServerStreamingServer[T]) error) (grpc.ServerStreamingClient[T], error) {
	if life.Err() != nil {
		return nil, context.Cause(life)
	}
	ctx, cancel := context.WithCancel(ctx)
	f := &taker[T]{local: local{ctx: ctx}, life: life, parts: make(chan *T)}
	forget := context.AfterFunc(life, cancel)
	go func() {
		defer cancel()
		defer forget()
		_, err := Reading(store, func() (_ any, err error) {
			debug.SetPanicOnFault(true) // see Call
			defer Caller{Life: life}.Survive(&err)
			return nil, serve(&sender[T]{ctx: ctx, parts: f.parts})
		})
		switch {
		case err == nil:
			err = io.EOF
		case life.Err() != nil:
			err = context.Cause(life)
		}
		f.err = err
		close(f.parts)
	}()
	return f, nil
}

// taker is the caller's end of the stream.
type taker[T any] struct {
	local
	life  context.Context
	parts chan *T
	err   error // why the stream ended; written before parts is closed
}

func (f *taker[T]) Recv() (*T, error) {
	var stuck <-chan time.Time
	for ended := f.ctx.Done(); ; {
		select {
		case p, ok := <-f.parts:
			if !ok {
				return nil, f.err
			}
			return p, nil
		case <-ended:
			ended = nil
			stuck = time.After(stuckAfter)
		case <-stuck:
			return nil, cmp.Or(context.Cause(f.life), heldUpError(f.ctx))
		}
	}
}

func (f *taker[T]) SendMsg(any) error { return nil }

func (f *taker[T]) RecvMsg(m any) error {
	p, err := f.Recv()
	if err != nil {
		return err
	}
	return Hand(m, p)
}

// sender is the service's end of the stream.
type sender[T any] struct {
	grpc.ServerStream // supplies the methods that no in-process caller uses
	ctx               context.Context
	parts             chan<- *T
}

func (s *sender[T]) Context() context.Context { return s.ctx }

func (s *sender[T]) Send(p *T) error {
	select {
	case s.parts <- p:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// lazy opens the stream at the first Recv. So errors come from Recv, as they do on a
// network connection.
type lazy[T any] struct {
	grpc.ServerStreamingClient[T]
	open func() (grpc.ServerStreamingClient[T], error)
}

func (l *lazy[T]) Recv() (_ *T, err error) {
	if l.ServerStreamingClient == nil {
		if l.ServerStreamingClient, err = l.open(); err != nil {
			l.ServerStreamingClient = nil
			return nil, err
		}
	}
	return l.ServerStreamingClient.Recv()
}
