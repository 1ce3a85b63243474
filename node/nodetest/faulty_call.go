package nodetest

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// requestTimeout is etcd's timeout for a write whose caller sets no deadline: 5
	// s plus two election timeouts.
	requestTimeout = 7 * time.Second

	// errorLatency is how long an error takes to come back. It is never zero: a
	// client that repeats a call at once would stop virtual time.
	errorLatency = time.Millisecond
)

// callWithFaults sends one call over l, with l's faults. do executes the call on the server.
func callWithFaults[T any](ctx context.Context, l *link, method string, at faultSite, do func(context.Context) (T, error)) (T, error) {
	var zero T
	if err := l.awaitRunning(); err != nil {
		return zero, err
	}
	if err := ctx.Err(); err != nil {
		return zero, err // the context ended during a pause: nothing was sent
	}
	r, err := attempt(ctx, l, method, at, do)
	if perr := l.awaitRunning(); perr != nil {
		return zero, perr
	}
	if err == nil && ctx.Err() != nil {
		err = ctx.Err() // the call was executed, but its response came too late
	}
	if err != nil {
		return zero, err
	}
	return r, nil
}

func attempt[T any](ctx context.Context, l *link, method string, at faultSite, do func(context.Context) (T, error)) (T, error) {
	var zero T
	d := l.decide(method, at)
	recordFault(ctx, d.fault)
	if at != atLocal && !l.hasLeader() {
		recordFault(ctx, NoLeader)
		return zero, l.failAfterLatency(ctx, rpctypes.ErrGRPCNoLeader)
	}
	if at == atPut && !l.v.hasSpace() {
		recordFault(ctx, NoSpace)
		return zero, l.failAfterLatency(ctx, rpctypes.ErrGRPCNoSpace)
	}
	switch {
	case d.fault == Error:
		return zero, l.failAfterLatency(ctx, rejectionError(d))
	case d.fault == Unknown:
		return zero, dropResponse(ctx, l, d, do)
	case d.fault == Delay && !d.after:
		if err := l.sleep(ctx, d.wait); err != nil {
			return zero, err // never sent
		}
	}
	r, err := do(ctx)
	if d.fault == Delay && d.after {
		if serr := l.sleep(ctx, d.wait); serr != nil {
			return zero, serr
		}
	}
	return r, err
}

// failAfterLatency returns err, after the time a response takes.
func (l *link) failAfterLatency(ctx context.Context, err error) error {
	if serr := l.sleep(ctx, errorLatency); serr != nil {
		return serr
	}
	return err
}

// rejectionError returns the error for a call that was not executed.
func rejectionError(d decision) error {
	if d.variant%2 == 0 {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	return status.Error(codes.Unavailable, "connection error: desc = \"transport: Error while dialing: connect: connection refused\"")
}

// dropResponse executes a call, but returns an error to its caller. It executes the
// call now or, if d says so, up to MaxDelay later.
func dropResponse[T any](ctx context.Context, l *link, d decision, do func(context.Context) (T, error)) error {
	if d.after {
		l.v.runAfter(d.wait, func(ctx context.Context) { do(ctx) })
	} else {
		do(context.WithoutCancel(ctx))
	}
	switch d.variant % 3 {
	case 0: // the connection broke
		return l.failAfterLatency(ctx, status.Error(codes.Unavailable, "error reading from server: EOF"))
	case 1: // the leader died
		return l.failAfterLatency(ctx, rpctypes.ErrGRPCTimeoutDueToLeaderFail)
	}
	// no response at all
	if err := l.sleep(ctx, requestTimeout); err != nil {
		return err
	}
	return rpctypes.ErrGRPCTimeout
}
