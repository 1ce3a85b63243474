package wait

import "context"

// RunDetached returns the result of f, or the cause of ctx if that is done first; f then continues in the background.
// It is for work that cannot be cancelled, such as a read from a hung disk. mutex, of capacity 1, lets one f run at a
// time, so that such goroutines do not pile up.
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
