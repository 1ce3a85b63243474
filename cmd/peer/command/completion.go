package command

import (
	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

func completionCommand() *cli.Command {
	return command(&cli.Command{
		Name:  "completion",
		Usage: "print a completion script", ArgsUsage: "SHELL",
		Description: "SHELL is bash, zsh or fish. In bash and zsh, load the script with source <(...).",
	}, func(c *call) error {
		script, ok := cmdline.Script(c.arg(0), c.app.Name)
		if !ok {
			return c.usage("unknown shell "+quote(c.arg(0)), "the nearest is "+cmdline.Nearest(c.arg(0), []string{"bash", "zsh", "fish"}))
		}
		return c.printf("%s", script)
	})
}
