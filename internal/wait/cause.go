package wait

import (
	"context"
	"errors"
)

// WithContextErr makes an error that wraps the cause of ctx match ctx.Err() too, and leaves its text unchanged. Other
// errors pass through. The contexts of signal.NotifyContext and errgroup have causes other than context.Canceled.
func WithContextErr(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || errors.Is(err, ctx.Err()) || !errors.Is(err, context.Cause(ctx)) {
		return err
	}
	return &contextError{err, ctx.Err()}
}

// Cause is like context.Cause, but its result also matches ctx.Err().
func Cause(ctx context.Context) error { return WithContextErr(ctx, context.Cause(ctx)) }

type contextError struct {
	error
	ctxErr error
}

func (e *contextError) Unwrap() error        { return e.error }
func (e *contextError) Is(target error) bool { return target == e.ctxErr }
