package command

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func resetCommand() *cli.Command {
	return command(&cli.Command{
		Name: "reset", Usage: "reset a stopped node: retain its old data, or erase it",
		Description: "Use this if the node's data is corrupt, or to move the node to another cluster. At its\n" +
			"next start the node has no data and asks to join its cluster, as a new machine does.\n" +
			"Reset only one node at a time. Nothing is deleted: the command prints where the old\n" +
			"data is kept.\n\n" +
			"--erase is the factory reset. It lists the node's data, retained data, snapshots, files,\n" +
			"journal and pairing, and exits with 3. With --yes it deletes them permanently. What is not\n" +
			"the node's stays. Run leave before you stop the node, or the other machines miss it.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Usage: "the node's data directory is `DIR`", TakesFile: true},
			&cli.StringFlag{Name: "wal-dir", Usage: "the node's wal_dir is `DIR`; needed only if the node did not record it", TakesFile: true},
			&cli.BoolFlag{Name: "erase", Usage: "delete all that the node has stored", DisableDefaultText: true},
			&cli.BoolFlag{Name: "yes", Usage: "confirm --erase", DisableDefaultText: true},
			&cli.StringFlag{
				Name:      "files-dir",
				Usage:     "for --erase: the node's files.dir is `DIR`; needed only if the node did not record it",
				TakesFile: true,
			},
		},
	}, runReset)
}

func runReset(c *call) error {
	dir := c.path("data-dir")
	if dir == "" {
		return c.usage("--data-dir is missing", "it names the node to reset; peer run keeps its data in "+defaultDataDir)
	}
	cfg := node.Config{DataDir: dir, WALDir: c.path("wal-dir"), RequirePaths: c.requiredPaths(dir)}
	if c.flags.Bool("erase") {
		return c.erase(cfg)
	}
	for _, flag := range []string{"yes", "files-dir"} {
		if c.flags.IsSet(flag) {
			return c.usage("--"+flag+" is given without --erase", "a reset without --erase deletes nothing, and leaves the files")
		}
	}
	retained, err := node.Reset(cfg)
	switch {
	case err != nil:
		return withStopAdvice(err)
	case retained == "":
		c.logf("there was nothing in %s: its node is already reset", printable(dir))
		return nil
	}
	c.logf("the node in %s will start without data; its old data is retained in:", printable(dir))
	return c.printf("%s\n", retained)
}

// withStopAdvice gives the advice for a node that still runs.
func withStopAdvice(err error) error {
	if p, ok := errors.AsType[*problem.Error](err); ok && errors.Is(err, node.ErrInUse) {
		return failure(codeError, p.What, p.Why, "stop that node first (systemctl stop peer, if systemd runs it)")
	}
	return err
}

func (c *call) erase(cfg node.Config) error {
	confirmCmd := "reset --erase --yes"
	for _, flag := range []string{"data-dir", "wal-dir", "files-dir"} {
		switch path := c.path(flag); {
		case path != "":
			confirmCmd += " --" + flag + "=" + problem.ShellQuote(path)
		case c.flags.IsSet(flag):
			return c.usage("--"+flag+" is empty", "an unset variable may be the cause")
		}
	}
	cfg.Files.Dir = cmp.Or(c.path("files-dir"), configuredFiles(defaultConfig, cfg.DataDir))
	yes := c.flags.Bool("yes")
	result, err := node.Erase(cfg, node.EraseOptions{Confirmed: yes})
	if err != nil {
		return withStopAdvice(err)
	}
	for _, path := range result.Paths {
		if err := c.printf("%s\n", printable(path)); err != nil {
			return err
		}
	}
	for _, path := range result.Left {
		c.logf("%s was skipped: it may not belong to the node", printable(path))
	}
	switch {
	case len(result.Paths) == 0:
		c.logf("no node data found in %s", printable(cfg.DataDir))
	case yes:
		c.logf("the node in %s is erased; its next start is like the first", printable(cfg.DataDir))
	default:
		return failure(codeFalse, "nothing is erased yet",
			"the paths above would be deleted, and that cannot be undone",
			"to delete them: "+c.commandText(confirmCmd))
	}
	return nil
}

// configuredFiles returns files.dir from a configuration file, if the file belongs to the node in dir. Version 1.6
// did not record that directory. A bad configuration is not an error: a node that cannot start must still be erasable.
func configuredFiles(file, dir string) string {
	s := &daemonConfig{origins: map[string]string{}, configFile: file}
	text, err := readConfig(file)
	if err != nil || s.readFile(file, text) != nil {
		return ""
	}
	if abs, _ := filepath.Abs(dir); abs != filepath.Clean(cmp.Or(s.DataDir, defaultDataDir)) {
		return ""
	}
	if _, err := os.Stat(s.Files.Dir); errors.Is(err, fs.ErrNotExist) { // the node never created the directory
		return ""
	}
	return s.Files.Dir
}

func inspectCommand() *cli.Command {
	return command(&cli.Command{
		Name:  "inspect",
		Usage: "check whether this build would start on the node's data",
		Description: "Before an upgrade, run this command with the new binary. It changes nothing, opens no\n" +
			"port, and may be used while the node runs. Exits with 78 if you must fix something\n" +
			"first.",
		Flags: append(configFlags(), outputFlag("table", "json", "yaml")),
	}, runInspect)
}

func runInspect(c *call) error {
	s, err := c.loadConfig()
	if err != nil {
		return err
	}
	if err := s.complete(); err != nil {
		return err
	}
	in := node.Inspect(s.Config)
	in.Problems = append(in.Problems, s.findMalformedSecrets()...)
	if err := c.print(in, func(w io.Writer) {
		for _, p := range in.Problems {
			fmt.Fprintf(w, "%s\n  why: %s\n  do: %s\n", p.What, p.Why, c.line.rewriteCommands(p.Do, ""))
		}
		if len(in.Problems) > 0 {
			return
		}
		what := "there is no data yet"
		if in.ID != "" {
			what = "node " + in.ID
			if in.Etcd != "" {
				what += ", data of etcd " + printable(in.Etcd)
			}
			if in.Running {
				what += ", in use"
			}
		}
		fmt.Fprintf(w, "OK: %s\n", what)
		if in.Missing {
			fmt.Fprintf(w, "the directory %s does not exist: peer run makes it; if there should be data, check data_dir\n", printable(s.DataDir))
		}
	}); err != nil {
		return err
	}
	if len(in.Problems) > 0 {
		return &codedError{codeConfig, nil}
	}
	return nil
}
