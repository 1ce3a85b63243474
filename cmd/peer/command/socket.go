package command

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// When a command exits, it tries for up to closeTimeout to release what it holds, or lostTimeout if the cluster is
// known to be unreachable. Anything that is not released expires with its lease.
const (
	closeTimeout = 5 * time.Second
	lostTimeout  = 250 * time.Millisecond
)

// diagnoseTimeout bounds the status request after a timeout. A live node responds at once, or soon on a busy machine.
const diagnoseTimeout = 5 * time.Second

func socketFlag(o Options) cli.Flag {
	return &cli.StringFlag{
		Name: "socket", Usage: "the node's control socket is `PATH`", Value: o.Socket,
		EnvVars: []string{"PEER_SOCKET"}, TakesFile: true,
	}
}

func timeoutFlag(usage string, value time.Duration) cli.Flag {
	return &cli.DurationFlag{Name: "timeout", Usage: usage, Value: value}
}

// withTimeout returns the command's ctx, bounded by --timeout. A timeout of 0 means no limit.
func (c *call) withTimeout() (context.Context, context.CancelFunc, error) {
	switch d := c.flags.Duration("timeout"); {
	case d < 0:
		return nil, nil, c.usage(fmt.Sprintf("--timeout is %v", d), "a duration cannot be negative; 0 means no limit")
	case d > 0:
		ctx, cancel := context.WithTimeout(c.ctx, d)
		return ctx, cancel, nil
	}
	ctx, cancel := context.WithCancel(c.ctx)
	return ctx, cancel, nil
}

// socket returns the path of the control socket. It is absolute, since child processes and printed
// commands may run in another directory.
func (c *call) socket() string {
	s := c.path("socket")
	if s == "" { // an empty PEER_SOCKET means the default
		s = DefaultSocket
	}
	if abs, err := filepath.Abs(s); err == nil {
		s = abs
	}
	return s
}

// path is the value of a flag that takes a file or directory.
func (c *call) path(flag string) string { return expandPathArg(c.flags.String(flag)) }

func (c *call) remote() node.Remote { return node.Remote{Socket: c.socket()} }

// dial connects to the node. The returned function closes the client, which releases everything
// that the client holds.
func (c *call) dial(ctx context.Context, opts ...recipes.Options) (*recipes.Client, func(), error) {
	var o recipes.Options
	if len(opts) > 0 {
		o = opts[0]
	}
	notify := o.Notify
	o.Notify = func(e recipes.Event) {
		if e.Type == "ttl_short" {
			c.logf("warning: %s", e.Text)
		}
		if notify != nil {
			notify(e)
		}
	}
	client, err := node.Dial(ctx, c.socket(), o)
	if err != nil {
		return nil, nil, err
	}
	return client, func() {
		limit := closeTimeout
		if c.lost {
			limit = lostTimeout
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), limit)
		defer cancel()
		client.Close(ctx)
	}, nil
}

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

// commandText returns the command line for another of our commands, such as "acme cluster status" for "status".
func (c *call) commandText(words string) string { return c.line.SiblingCommand(words) }

// defaultTimeout is the default of --timeout for commands that make one short request.
const defaultTimeout = 10 * time.Second

// changeTimeout bounds membership changes, which may have to wait for a raft snapshot.
const changeTimeout = time.Minute

// requestFlags appends --timeout and --socket to flags. It is for commands that make one request and exit.
func requestFlags(o Options, flags ...cli.Flag) []cli.Flag {
	return append(flags, timeoutFlag("give up after `D`", defaultTimeout), socketFlag(o))
}

// withClient calls do with a client of the node, bounded by --timeout. what names the operation in errors. Most errors
// that already carry a problem are returned unchanged.
func (c *call) withClient(what string, do func(context.Context, *recipes.Client) error) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	client, done, err := c.dial(ctx)
	if err != nil {
		return c.dialError(ctx, what, err)
	}
	defer done()
	err = do(ctx, client)
	var (
		coded    *codedError
		usageErr *cmdline.UsageError
		p        *problem.Error
	)
	switch {
	case err == nil || errors.As(err, &coded) || errors.As(err, &usageErr):
		return err
	case errors.Is(err, recipes.ErrName):
		if errors.As(err, &p) {
			return c.usage(p.What, p.Why)
		}
	case isRejectedWrite(err):
		return err // see explainRejection
	case etcderr.Corrupt(err): // with an unknown outcome, which err explains
		return err
	case ctx.Err() == nil && errors.As(err, &p):
		return err
	}
	return c.requestError(ctx, what, err)
}

// dialError explains an error from dialling the node.
func (c *call) dialError(ctx context.Context, what string, err error) error {
	if ctx.Err() != nil && c.ctx.Err() == nil {
		return c.timeoutError(what, "the node on "+c.socket()+" accepts connections but does not respond", "try a longer --timeout, or restart the node")
	}
	return err
}
