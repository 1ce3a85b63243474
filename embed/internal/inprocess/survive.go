package inprocess

import (
	"runtime/debug"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// Survive is deferred by each call into etcd that a client asked for. etcd panics at some requests,
// which would end the process and all that runs in it.
//
// It is safe to recover and continue, since the goroutine of such a call changes none of etcd's
// state. That goroutine only proposes changes, which another goroutine applies. A panic inside the
// store is not recovered: the goroutine may hold locks, and the data may be damaged.
func (c Caller) Survive(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if etcdpatch.InStore() {
		panic(p)
	}
	if c.Log != nil {
		c.Log.Error("etcd panicked at a client's request, which is refused", "panic", p, "stack", string(debug.Stack()))
	}
	*err = status.Errorf(codes.Internal, "etcd cannot answer this request: %v", p)
}
