package command

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

// A call is one running command. It holds the command's flags, and the parts of the command line
// that urfave/cli does not see.
type call struct {
	flags   *cli.Context
	ctx     context.Context
	app     *cli.App
	line    line
	signals *relay
	lost    bool // a lock was lost or the cluster does not answer; see lostTimeout
}

// arg returns the argument at index i, or "" if there is none.
func (c *call) arg(i int) string {
	if i < len(c.line.Operands) {
		return c.line.Operands[i]
	}
	return ""
}

type callKey struct{}

// command sets run as the action of c, and marks c as ours, so that package cmdline parses its
// command line.
func command(c *cli.Command, run func(*call) error) *cli.Command {
	c.HideHelpCommand = true
	c.Flags = append(timeFlags(c.Flags), cmdline.Mark{})
	c.OnUsageError = libraryUsage
	c.Action = func(lib *cli.Context) error {
		in, ok := lib.Context.Value(callKey{}).(*call)
		if !ok {
			return failure(1, lib.App.Name+" runs this command without command.Run",
				"urfave/cli alone loses flags that follow arguments, and mistakes some names for commands",
				"in the program's main function, call command.Run(ctx, app, os.Args) in place of app.Run")
		}
		return run(&call{flags: lib, ctx: lib.Context, app: lib.App, line: in.line, signals: in.signals})
	}
	return c
}

// acting is like command, for a command that has both an action and subcommands.
func acting(c *cli.Command, run func(*call) error, commands ...*cli.Command) *cli.Command {
	c = command(c, run)
	c.Flags[len(c.Flags)-1] = cmdline.Mark{Acts: true}
	c.Subcommands = commands
	return c
}

// group is like command, for a command that has subcommands but no action.
func group(c *cli.Command, commands ...*cli.Command) *cli.Command {
	c.HideHelpCommand = true
	c.Flags = append(c.Flags, cmdline.Mark{})
	c.Subcommands = commands
	return c
}

// name returns the first argument, NAME. An empty NAME is a usage error.
func (c *call) name() (string, error) {
	if c.arg(0) == "" {
		return "", c.usage("NAME is empty", "an unset variable may be the cause")
	}
	return c.arg(0), nil
}
