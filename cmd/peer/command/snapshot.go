package command

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/node"
)

func snapshotCommand(o Options) *cli.Command {
	formats := func() cli.Flag { return outputFlag("table", "json", "yaml") }
	return group(&cli.Command{
		Name:  "snapshot",
		Usage: "backups of a node's data",
		Description: "Each node takes snapshots automatically, and keeps up to eight in snapshots/ in its\n" +
			"data directory. Their ages range from an hour to two or three weeks. They are lost if\n" +
			"that disk fails, so copy them elsewhere.",
	},
		command(&cli.Command{
			Name: "save", Usage: "take a snapshot now", ArgsUsage: "[FILE]",
			Description: "Without FILE the node keeps the snapshot until you run snapshot rm, and the command\n" +
				"prints its path. With FILE the command writes the snapshot there and checks it. If\n" +
				"FILE is -, the snapshot goes to stdout, which also works when the node's disk is full.\n" +
				"A snapshot needs no quorum.",
			Flags: []cli.Flag{socketFlag(o)},
		}, runSnapshotSave),
		command(&cli.Command{
			Name: "ls", Usage: "list the snapshots that the node keeps, newest first",
			Flags: askFlags(o, formats()),
		}, runSnapshotLs),
		command(&cli.Command{
			Name: "show", Usage: "read a snapshot to its end and say what it holds", ArgsUsage: "FILE",
			Description: "FILE is a file, or the name of a snapshot that the node keeps.",
			Flags:       []cli.Flag{formats(), socketFlag(o)},
		}, runSnapshotShow),
		command(&cli.Command{
			Name: "rm", Usage: "remove a snapshot that the node keeps", ArgsUsage: "NAME",
			Description: "NAME is a snapshot, or a name like kept-…, which is the data from before a restore.",
			Flags:       askFlags(o),
		}, runSnapshotRm),
		snapshotRestoreCommand(o),
	)
}

func runSnapshotSave(c *call) error {
	switch file := c.arg(0); file {
	case "":
		if len(c.line.Operands) > 0 { // otherwise a backup script would get no file, but exit code 0
			return c.usage("FILE is empty", "an unset variable may be the cause")
		}
		in, err := c.remote().SaveSnapshot(c.ctx)
		if err != nil {
			return err
		}
		return c.printf("%s\n", in.Path)
	case "-":
		return c.remote().Snapshot(c.ctx, printer{c.app.Writer})
	default:
		return c.fetchSnapshot(file)
	}
}

// printer wraps its write errors with printError, so that they do not look like failures of the node.
type printer struct{ w io.Writer }

func (p printer) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	if err != nil {
		return n, printError(err)
	}
	return n, nil
}

// fetchSnapshot fetches a snapshot from the node, checks it, and atomically replaces file with it.
func (c *call) fetchSnapshot(file string) error {
	f, err := os.CreateTemp(filepath.Dir(file), "."+filepath.Base(file)+".*")
	if err != nil {
		return fileProblem(file, err)
	}
	defer os.Remove(f.Name()) // a no-op after the rename
	err = c.remote().Snapshot(c.ctx, f)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	var disk *fs.PathError
	if errors.As(err, &disk) {
		return fileProblem(file, disk.Err)
	}
	if err != nil {
		return err
	}
	if _, err := node.CheckSnapshot(f.Name()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return fileProblem(file, err)
	}
	return durable.SyncDir(filepath.Dir(file))
}

func fileProblem(file string, err error) error {
	return failure(codeError, "the file "+plain(file)+" cannot be written", err.Error(), "name a file that this user can write, on a disk with free space")
}

func runSnapshotLs(c *call) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	all, err := c.remote().Snapshots(ctx)
	if err != nil {
		return err
	}
	return c.print(all, func(w io.Writer) {
		if len(all) == 0 {
			return
		}
		t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "NAME\tTAKEN\tREVISION\tSIZE")
		for _, in := range all {
			fmt.Fprintf(t, "%s\t%s\t%d\t%s", in.Name, in.Time.Local().Format(time.DateTime), in.Revision, mib(in.Size))
			if in.Former {
				fmt.Fprint(t, "  (of former data)")
			}
			fmt.Fprintln(t)
		}
		t.Flush()
	})
}

func runSnapshotShow(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	var in node.SnapshotInfo
	if _, serr := os.Stat(name); serr != nil && !strings.ContainsRune(name, filepath.Separator) {
		in, err = c.remote().CheckSnapshot(c.ctx, name)
	} else {
		in, err = node.CheckSnapshot(name)
	}
	if err != nil {
		return err
	}
	return c.print(in, func(w io.Writer) {
		fmt.Fprintf(w, "%s is whole: revision %d, %s, taken %s", plain(in.Name), in.Revision, mib(in.Size), in.Time.Local().Format(time.DateTime))
		if in.Etcd != "" {
			fmt.Fprintf(w, ", etcd %s", plain(in.Etcd))
		}
		fmt.Fprintln(w)
	})
}

func runSnapshotRm(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	return c.remote().RemoveSnapshot(ctx, name)
}
