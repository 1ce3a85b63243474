package space

import "context"

type causeKey struct{}

// WithCause makes a write that is rejected for lack of space return an error that names the cause and wraps etcd's.
// That is opt-in, because programs compare etcd's error by ==.
func WithCause(ctx context.Context) context.Context { return context.WithValue(ctx, causeKey{}, true) }

// WantsCause reports whether ctx comes from [WithCause] or [Reserve].
func WantsCause(ctx context.Context) bool { return ctx.Value(causeKey{}) != nil || MayUseReserve(ctx) }
