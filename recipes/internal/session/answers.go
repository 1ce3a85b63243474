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

	// ErrBusy is etcd's own error, so an error that wraps the server's answer matches it.
	ErrBusy = rpctypes.ErrTooManyRequests
)

// ClosedError says that the client was closed.
func ClosedError() error {
	return &problem.Error{Problem: problem.Problem{
		Code: "closed", What: "this client is closed", Why: "Close was called, or its node stopped unexpectedly", Do: "use a new client; Node.Err says why a node stopped",
	}, Err: ErrClosed}
}

// LostQuorum reports whether this process had confirmed a majority, and has lost it since.
func (e *Engine) LostQuorum() bool {
	f, _ := e.Majority()
	return f.Lost != nil && !f.Proven.IsZero()
}

// IsSlow reports whether a majority has answered other requests since began, and still does. An unanswered call that is
// that old must not blame the majority.
func (e *Engine) IsSlow(began Instant) bool {
	f, _ := e.Majority()
	return f.AnsweredWithin(min(time.Duration(e.Clock.Now()-began), majority.Timeout))
}

// SlowCause is the cause of a call that has no answer while Slow holds.
const SlowCause = "the cluster has quorum, but is slow to respond"

// noResponseError says that the cluster did not answer before ctx ended.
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

// IsRejected reports whether the server refused a write: it has no effect, and a retry is useless.
func IsRejected(err error) bool { return etcderr.Refused(err) }

// IsNoSpace reports whether the server refused a write for lack of space, which may be temporary. A
// node reports that on its socket with its own text. gRPC uses the same code for a message that is
// too large, which is permanent.
func IsNoSpace(err error) bool {
	return IsRejected(err) && etcderr.Code(err) == codes.ResourceExhausted && !IsTooLarge(err)
}

// NoSpaceAdvice is the advice for a lack of space, where a retry does not help.
const NoSpaceAdvice = "make room first: peer status says what is full, and how much to delete"

// Overloaded and OverloadAdvice are the cause and the advice for a refusal by an overloaded cluster.
const (
	OverloadCause  = "more writes arrive than the members can apply"
	OverloadAdvice = "try again after a pause, or write less; peer status says what is slow"
)

// WithAdvice adds advice to a refusal for lack of space or for overload. The result also wraps the
// sentinel that says what is full.
func WithAdvice(err error) error {
	switch {
	case IsBusy(err):
		return &problem.Error{Problem: problem.Problem{
			Code: "busy", What: "the cluster is overloaded, and the request had no effect", Why: OverloadCause, Do: OverloadAdvice,
		}, Err: errors.Join(ErrBusy, err)}
	case IsNoSpace(err):
		return &problem.Error{Problem: problem.Problem{
			Code: "no-space", What: "the cluster has no space for it", Why: err.Error(), Do: NoSpaceAdvice,
		}, Err: errors.Join(space.Cause(err), err)}
	}
	return err
}

// IsTooLarge reports whether the server or gRPC refused a write for its size.
func IsTooLarge(err error) bool { return etcderr.TooLarge(err) }

// IsDenied reports whether this user lacks the permission. Only an etcd with users says so; a
// node has none.
func IsDenied(err error) bool {
	return etcderr.Code(err) == codes.PermissionDenied || errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, rpctypes.ErrGRPCUserEmpty)
}

func IsLeaseNotFound(err error) bool {
	return errors.Is(err, rpctypes.ErrLeaseNotFound) || errors.Is(err, rpctypes.ErrGRPCLeaseNotFound)
}

// MaxBusyAttempts is how often a call that does not wait lets the server refuse it as too busy. A single
// refusal says little, and callers should not have to handle it.
const MaxBusyAttempts = 4

// IsBusy reports whether the server refused a write because it is behind with its work.
func IsBusy(err error) bool { return etcderr.Busy(err) }
