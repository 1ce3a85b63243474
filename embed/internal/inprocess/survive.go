package inprocess

import (
	"context"
	"runtime/debug"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

type storePanicKey struct{}

// OnDamage returns the parent for a member's life. Survive calls die with a panic inside that member's store. die must
// make the life end soon.
func OnDamage(ctx context.Context, onPanic func(p any)) context.Context {
	return context.WithValue(ctx, storePanicKey{}, onPanic)
}

// Survive is deferred by each call into etcd that a client asked for. etcd panics at some requests,
// which would end the process and all that runs in it.
//
// It is safe to recover and continue, since the goroutine of such a call changes none of etcd's
// state. That goroutine only proposes changes, which another goroutine applies. A panic inside the
// store ends the member: the goroutine may have left locks held, and the data is most likely damaged.
func (c Caller) Survive(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if etcdpatch.InStore() {
		onPanic, ok := c.Life.Value(storePanicKey{}).(func(any))
		if !ok {
			panic(p)
		}
		onPanic(p)
		<-c.Life.Done()
		*err = context.Cause(c.Life)
		return
	}
	if c.Log != nil {
		c.Log.Error("etcd panicked on a client request, which was rejected", "panic", p, "stack", string(debug.Stack()))
	}
	*err = status.Errorf(codes.Internal, "etcd cannot serve this request: %v", p)
}
