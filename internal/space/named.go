package space

import "context"

type namedKey struct{}

// Named asks that a write's refusal for lack of space names its cause. Such an error only wraps etcd's own.
// Programs compare that by ==, so their own calls on a dialled client must get it as it is.
func Named(ctx context.Context) context.Context { return context.WithValue(ctx, namedKey{}, true) }

// WantsName reports whether a write has the mark of [Named], or that of [Reserve].
func WantsName(ctx context.Context) bool { return ctx.Value(namedKey{}) != nil || MayUseReserve(ctx) }
