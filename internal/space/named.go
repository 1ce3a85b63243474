package space

import "context"

type namedKey struct{}

// WithCause makes a write that is rejected for lack of space return an error that names the cause and wraps etcd's. That is
// opt-in, because programs compare etcd's error by ==.
func Named(ctx context.Context) context.Context { return context.WithValue(ctx, namedKey{}, true) }

// WantsCause reports whether ctx comes from [WithCause] or [Reserve].
func WantsName(ctx context.Context) bool { return ctx.Value(namedKey{}) != nil || MayUseReserve(ctx) }
