package inprocess

import (
	"runtime"
	"runtime/debug"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
	if panickedIn("go.etcd.io/bbolt", "go.etcd.io/etcd/server/v3/storage") {
		panic(p)
	}
	if c.Log != nil {
		c.Log.Error("etcd panicked at a client's request, which is refused", "panic", p, "stack", string(debug.Stack()))
	}
	*err = status.Errorf(codes.Internal, "etcd cannot answer this request: %v", p)
}

// panickedIn reports whether the panic that the caller has recovered passed through one of these
// packages.
func panickedIn(packages ...string) bool {
	pcs := make([]uintptr, 256)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	for {
		f, more := frames.Next()
		for _, p := range packages {
			if strings.HasPrefix(f.Function, p) {
				return true
			}
		}
		if !more {
			return false
		}
	}
}
