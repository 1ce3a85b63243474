package command

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"
)

// defaultTimeout is the default of --timeout for commands that make one short request.
const defaultTimeout = 10 * time.Second

// changeTimeout bounds membership changes, which may have to wait for a raft snapshot.
const changeTimeout = time.Minute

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
