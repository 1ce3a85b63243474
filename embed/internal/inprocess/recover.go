package inprocess

import (
	"context"
	"runtime/debug"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

type storePanicKey struct{}

// WithStorePanicHandler returns the parent for a member's context. RecoverPanic passes a panic inside that member's
// store to onPanic, which must cancel the member's context soon.
func WithStorePanicHandler(ctx context.Context, onPanic func(p any)) context.Context {
	return context.WithValue(ctx, storePanicKey{}, onPanic)
}

// RecoverPanic is deferred by each client call into etcd, since etcd panics at some requests.
//
// Recovering is safe: the calling goroutine only proposes changes, which another goroutine applies. But a panic inside
// the store stops the member, because locks may still be held, and the data is most likely corrupt.
func (c Caller) RecoverPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if etcdpatch.InStore() {
		onPanic, ok := c.MemberCtx.Value(storePanicKey{}).(func(any))
		if !ok {
			panic(p)
		}
		onPanic(p)
		<-c.MemberCtx.Done()
		*err = context.Cause(c.MemberCtx)
		return
	}
	if c.Log != nil {
		c.Log.Error("etcd panicked on a client request, which was rejected", "panic", p, "stack", string(debug.Stack()))
	}
	*err = status.Errorf(codes.Internal, "etcd cannot serve this request: %v", p)
}
