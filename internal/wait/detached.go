package wait

import "context"

// RunDetached returns the result of f, or the cause of ctx if that ends first. It is for work that no context can end, such
// as a read from a disk that hangs. f then goes on by itself. mutex has room for one value, and lets one f run at a
// time, so such goroutines do not pile up.
func RunDetached[T any](ctx context.Context, mutex chan struct{}, f func() (T, error)) (T, error) {
	type result struct {
		v   T
		err error
	}
	var r result
	select {
	case mutex <- struct{}{}:
	case <-ctx.Done():
		return r.v, context.Cause(ctx)
	}
	done := make(chan result, 1)
	go func() {
		v, err := f()
		<-mutex
		done <- result{v, err}
	}()
	select {
	case r = <-done:
	case <-ctx.Done():
		r.err = context.Cause(ctx)
	}
	return r.v, r.err
}
