package command

import (
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func resetCommand() *cli.Command {
	return command(&cli.Command{
		Name: "reset", Usage: "reset a stopped node, and keep its old data aside",
		Description: "Use this if the node's data is damaged, or to move the node to another cluster. At its\n" +
			"next start the node has no data and asks to join its cluster, as a new machine does.\n" +
			"Reset only one node at a time. Nothing is deleted: the command prints where the old\n" +
			"data is kept.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Usage: "the node's data directory is `DIR`", TakesFile: true},
			&cli.StringFlag{Name: "wal-dir", Usage: "the node's wal_dir is `DIR`; needed only if the node did not record it", TakesFile: true},
		},
	}, runReset)
}

func runReset(c *call) error {
	dir := c.path("data-dir")
	if dir == "" {
		return c.usage("--data-dir is missing", "it names the node to reset; peer run keeps its data in "+defaultDataDir)
	}
	kept, err := node.Reset(node.Config{DataDir: dir, WALDir: c.path("wal-dir")})
	var p *problem.Error
	switch {
	case errors.Is(err, node.ErrInUse) && errors.As(err, &p):
		return failure(codeError, p.What, p.Why, "stop that node first (systemctl stop peer, if systemd runs it)")
	case err != nil:
		return err
	case kept == "":
		c.note("there was nothing in %s: its node is already reset", plain(dir))
		return nil
	}
	c.note("the node in %s will start without data; its old data is kept in:", plain(dir))
	return c.printf("%s\n", kept)
}
