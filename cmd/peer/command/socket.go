package command

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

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

func socketFlag(o Options) cli.Flag {
	return &cli.StringFlag{
		Name: "socket", Usage: "the node's control socket is `PATH`", Value: o.Socket,
		EnvVars: []string{"PEER_SOCKET"}, TakesFile: true,
	}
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

// commandText returns the command line for another of our commands, such as "acme cluster status" for "status".
func (c *call) commandText(words string) string { return c.line.SiblingCommand(words) }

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
