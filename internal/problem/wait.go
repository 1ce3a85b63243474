package problem

import "context"

type waitKey struct{}

// OnWait returns a context in which [ReportWait] calls f.
func OnWait(ctx context.Context, f func(Problem)) context.Context {
	return context.WithValue(ctx, waitKey{}, f)
}

// ReportWait tells the caller that the operation of ctx now waits, without a limit, until p is solved.
func ReportWait(ctx context.Context, p Problem) {
	if f, ok := ctx.Value(waitKey{}).(func(Problem)); ok {
		f(p)
	}
}
