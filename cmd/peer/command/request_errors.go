package command

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

// diagnoseTimeout bounds the status request after a timeout. A live node responds at once, or soon on a busy machine.
const diagnoseTimeout = 5 * time.Second

// requestError turns the error of a failed request into a message for the user. After a timeout, here or in the node,
// it fetches the node's status. If the cluster has no quorum, the message and the exit code say so.
func (c *call) requestError(ctx context.Context, what string, err error) error {
	do := c.commandText("status") + " --socket " + problem.ShellQuote(c.socket())
	switch {
	case c.ctx.Err() != nil, isRejectedWrite(err):
		return err
	case ctx.Err() == nil && !isTimeout(err):
		return failure(codeError, what, failureReason(err), "see "+do)
	}
	statusCtx, cancel := context.WithTimeout(c.ctx, diagnoseTimeout)
	defer cancel()
	s, serr := c.remote().Status(statusCtx)
	if serr != nil {
		return serr
	}
	switch {
	case s.Quorum && ctx.Err() == nil: // the node gave up, and the cluster has regained quorum since then
		return failure(codeError, what, err.Error(), "try again, or see "+do)
	case s.Quorum:
		return c.timeoutError(what, "the node has quorum, so it may be slow or busy", "try a longer --timeout, or see "+do)
	case s.Phase == node.Starting:
		return failure(codeNoQuorum, what+": no quorum", headline(s), "see what the node waits for: "+do)
	}
	return failure(codeNoQuorum, what+": no quorum", noQuorumReason(s, "no raft leader"), "see which members are down: "+do)
}

// timeoutError is the error of a request that got no response within --timeout; see withTimeoutsAsErrors.
func (c *call) timeoutError(what, why, do string) error {
	p := problem.Problem{Code: "cli", What: what + ": timed out after " + c.flags.Duration("timeout").String(), Why: why, Do: do}
	return &codedError{codeFalse, &problem.Error{Problem: p, Err: context.DeadlineExceeded}}
}

// failureReason returns the text of err. If the connection broke, failureReason adds a warning that a write may have
// taken effect. gRPC's own message does not say so.
func failureReason(err error) string {
	if etcderr.Code(err) == codes.Unavailable && !etcderr.NoEffect(err) {
		return "the connection broke, and a write may still have taken effect: " + err.Error()
	}
	return err.Error()
}

// isTimeout reports whether a request was abandoned because the members did not respond. The node and the recipes
// have their own timeouts of some seconds, which may expire before the caller's. A member that has had no quorum since
// its start also gives up early, with the code Aborted.
func isTimeout(err error) bool {
	var e rpctypes.EtcdError
	memberTimedOut := errors.As(err, &e) && e.Code() == codes.Unavailable
	timedOut := memberTimedOut || errors.Is(err, context.DeadlineExceeded) || etcderr.Code(err) == codes.DeadlineExceeded
	return timedOut || etcderr.Code(err) == codes.Aborted
}

// noQuorumReason returns the node's own explanation of why it has no quorum, or else fallback.
func noQuorumReason(s node.Status, fallback string) string {
	for _, p := range s.Problems {
		if p.Code == "no-quorum" {
			return p.What + ": " + p.Why
		}
	}
	if s.Phase != node.Running {
		return headline(s)
	}
	return fallback
}

// dialError explains an error from dialling the node.
func (c *call) dialError(ctx context.Context, what string, err error) error {
	if ctx.Err() != nil && c.ctx.Err() == nil {
		return c.timeoutError(what, "the node on "+c.socket()+" accepts connections but does not respond", "try a longer --timeout, or restart the node")
	}
	return err
}
