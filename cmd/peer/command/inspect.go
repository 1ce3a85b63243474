package command

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

func inspectCommand() *cli.Command {
	return command(&cli.Command{
		Name:  "inspect",
		Usage: "say whether this build would start on the node's data",
		Description: "Before an upgrade, run this command with the new binary. It changes nothing, opens no\n" +
			"port, and may be used while the node runs. Exits with 78 if you must fix something\n" +
			"first.",
		Flags: append(configFlags(), outputFlag("table", "json", "yaml")),
	}, runInspect)
}

func runInspect(c *call) error {
	s, err := c.settings()
	if err != nil {
		return err
	}
	if err := s.complete(); err != nil {
		return err
	}
	in := node.Inspect(s.Config)
	if err := c.print(in, func(w io.Writer) {
		for _, p := range in.Problems {
			fmt.Fprintf(w, "%s\n  why: %s\n  do: %s\n", p.What, p.Why, c.line.here(p.Do, ""))
		}
		if len(in.Problems) > 0 {
			return
		}
		what := "there is no data yet"
		if in.ID != "" {
			what = "node " + in.ID
			if in.Etcd != "" {
				what += ", data of etcd " + plain(in.Etcd)
			}
			if in.Running {
				what += ", in use"
			}
		}
		fmt.Fprintf(w, "in order: %s\n", what)
		if in.Missing {
			fmt.Fprintf(w, "the directory %s does not exist: peer run makes it; if there should be data, check data_dir\n", plain(s.DataDir))
		}
	}); err != nil {
		return err
	}
	if len(in.Problems) > 0 {
		return &coded{codeMend, nil}
	}
	return nil
}
