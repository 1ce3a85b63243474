package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
)

// Sentinel errors, for errors.Is. Package recipes exports these, with their documentation.
var (
	ErrLocked         = errors.New("locked")
	ErrClosed         = errors.New("closed")
	ErrNoQuorum       = errors.New("no quorum")
	ErrUnknownOutcome = errors.New("outcome not known")

	// ErrBusy is etcd's own error, so an error that wraps the server's response matches it.
	ErrBusy = rpctypes.ErrTooManyRequests
)

// ClosedError returns the error for a call on a closed client.
func ClosedError() error {
	return &problem.Error{Problem: problem.Problem{
		Code: "closed",
		What: "this client is closed",
		Why:  "Close was called, or its node stopped unexpectedly",
		Do:   "use a new client; Node.Err says why a node stopped",
	}, Err: ErrClosed}
}

// LostQuorum reports whether this process once confirmed a quorum, and has since lost it.
func (e *Engine) LostQuorum() bool {
	f, _ := e.Majority()
	return f.Lost != nil && !f.Proven.IsZero()
}

// IsSlow reports whether a quorum has responded to other requests since began, and still does. If so, a call that timed
// out must not report a lost quorum.
func (e *Engine) IsSlow(began Instant) bool {
	f, _ := e.Majority()
	return f.RespondedWithin(min(time.Duration(e.Clock.Now()-began), majority.Timeout))
}

// SlowCause is the cause of a timeout while IsSlow is true.
const SlowCause = "the cluster has quorum, but is slow to respond"

// noResponseError returns the error for a request that got no response before ctx was done.
func (e *Engine) noResponseError(ctx context.Context, what string, began Instant) error {
	if e.IsSlow(began) {
		why, do := e.ExplainSlowness()
		return problem.Refuse(ctx.Err(), "busy", fmt.Sprintf("%s: no response (%v)", what, ctx.Err()), why, do)
	}
	why, do := e.ExplainNoQuorum()
	return &problem.Error{Problem: problem.Problem{
		Code: "no-quorum",
		What: fmt.Sprintf("%s: no response (%v)", what, ctx.Err()),
		Why:  why,
		Do:   do,
	}, Err: errors.Join(ctx.Err(), ErrNoQuorum)}
}

// IsRejected reports whether the server rejected a write: it had no effect, and a retry is useless.
func IsRejected(err error) bool { return etcderr.Refused(err) }

// IsNoSpace reports whether the server rejected a write for lack of space, which may be temporary. A node reports that
// on its socket with its own text. gRPC uses the same code for a message that is too large, which is permanent.
func IsNoSpace(err error) bool {
	return IsRejected(err) && etcderr.Code(err) == codes.ResourceExhausted && !IsTooLarge(err)
}

// OverloadCause and OverloadAdvice describe a rejection by an overloaded cluster.
const (
	OverloadCause  = "more writes arrive than the members can apply"
	OverloadAdvice = "try again after a pause, or write less; peer status says what is slow"
)

// WithAdvice adds advice to a rejection for lack of space or for overload. The result also wraps the sentinel that says
// what is full.
func WithAdvice(err error) error {
	switch {
	case IsBusy(err):
		return &problem.Error{Problem: problem.Problem{
			Code: "busy", What: "the cluster is overloaded, and the request had no effect", Why: OverloadCause, Do: OverloadAdvice,
		}, Err: errors.Join(ErrBusy, err)}
	case IsNoSpace(err):
		return &problem.Error{Problem: problem.Problem{
			Code: "no-space", What: "the cluster has no space for it", Why: err.Error(), Do: space.Advice,
		}, Err: errors.Join(space.Cause(err), err)}
	}
	return err
}

// IsTooLarge reports whether the server or gRPC rejected a write for its size.
func IsTooLarge(err error) bool { return etcderr.TooLarge(err) }

// IsDenied reports whether the user lacks permission. Only an etcd with authentication returns that; a node does not.
func IsDenied(err error) bool {
	return etcderr.Code(err) == codes.PermissionDenied || errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, rpctypes.ErrGRPCUserEmpty)
}

// IsLeaseNotFound reports whether the lease has expired or was revoked.
func IsLeaseNotFound(err error) bool {
	return errors.Is(err, rpctypes.ErrLeaseNotFound) || errors.Is(err, rpctypes.ErrGRPCLeaseNotFound)
}

// MaxBusyAttempts is how many ErrBusy rejections a non-blocking call tolerates. A single one means little, and callers
// should not have to handle it.
const MaxBusyAttempts = 4

// IsBusy reports whether the server rejected a write because it is overloaded.
func IsBusy(err error) bool { return etcderr.Busy(err) }
