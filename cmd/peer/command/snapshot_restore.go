package command

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

func snapshotRestoreCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "restore", Usage: "restore data from a snapshot", ArgsUsage: "FROM",
		Description: "FROM is a name that snapshot ls prints, a file, or a name like kept-…. The last kind\n" +
			"is the data from before an earlier restore; use it to undo that restore. The node\n" +
			"keeps running.\n\n" +
			"In a cluster the command restores keys and settings, on all nodes at the same moment.\n" +
			"Locks, queues and all other recipes stay as they are. The command prints how to undo\n" +
			"the restore.\n\n" +
			"To restore a node that does not start, use --data-dir, and run the command as root or\n" +
			"as the node's user.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "dry-run", Usage: "only say what would be done", DisableDefaultText: true},
			&cli.BoolFlag{Name: "no-wait", Usage: "do not wait for locks, because all programs that used the node have ended", DisableDefaultText: true},
			&cli.StringFlag{Name: "data-dir", Usage: "restore the stopped node whose data is in `DIR`", TakesFile: true},
			&cli.StringFlag{Name: "wal-dir", Usage: "the node's wal_dir is `DIR`; needed only if the node did not record it", TakesFile: true},
			outputFlag("table", "json", "yaml"), socketFlag(o),
		},
	}, runSnapshotRestore)
}

func runSnapshotRestore(c *call) error {
	from, err := c.name()
	if err != nil {
		return err
	}
	dry := c.flags.Bool("dry-run")
	noWait := c.flags.Bool("no-wait")
	restore := c.remoteRestore
	if c.flags.IsSet("data-dir") {
		cfg := node.Config{DataDir: c.path("data-dir"), WALDir: c.path("wal-dir")}
		if cfg.DataDir == "" {
			return c.usage("--data-dir is empty", "an unset variable may be the cause")
		}
		restore = func(from string, opts node.RestoreOptions) (node.Restored, error) {
			return node.Restore(c.ctx, cfg, from, opts)
		}
	}
	did, err := restore(from, node.RestoreOptions{DryRun: true, NoWait: noWait})
	if err != nil {
		return err
	}
	if did.Warning != "" {
		c.note("%s", did.Warning)
	}
	if !dry {
		if did.Wait > 0 {
			c.note("waiting %v, until all locks that programs may still hold are free; use --no-wait if all those programs have ended", did.Wait.Round(time.Second))
		}
		if did, err = restore(from, node.RestoreOptions{NoWait: noWait}); err != nil {
			return err
		}
	}
	if c.format() != "table" {
		return c.print(did, nil)
	}
	return c.printf("%s\n", c.line.here(restoredText(did, dry), ""))
}

// restoredText summarizes the result of a restore in one line.
func restoredText(did node.Restored, dry bool) string {
	verb := "restored"
	if dry {
		verb = "would restore"
	}
	text := fmt.Sprintf("%s the data of %s from %s", verb, did.From.Time.Local().Format(time.DateTime), plain(did.From.Name))
	if did.Spared != "" {
		text += fmt.Sprintf("; keys: %d, settings: %d; left alone: %s", did.Keys, did.Settings, did.Spared)
	}
	if did.Lost > 0 {
		text += fmt.Sprintf("; lost: %d revisions since", did.Lost)
	}
	if dry && did.Wait > 0 {
		text += fmt.Sprintf("; nothing would be served for %v, since locks may be held", did.Wait.Round(time.Second))
	}
	if did.Kept != "" {
		text += "; to undo it: peer snapshot restore " + did.Kept
	}
	return text
}

// remoteRestore asks the node to restore its data. This process reads the file, since the node may
// run as another user.
func (c *call) remoteRestore(from string, opts node.RestoreOptions) (node.Restored, error) {
	fi, err := os.Stat(from)
	if err != nil || fi.IsDir() {
		if strings.ContainsRune(from, filepath.Separator) && errors.Is(err, fs.ErrNotExist) {
			_, err := node.CheckSnapshot(from)
			return node.Restored{}, err
		}
		return c.remote().Restore(c.ctx, from, opts)
	}
	in, err := node.CheckSnapshot(from)
	if err != nil {
		return node.Restored{}, err
	}
	f, err := os.Open(from)
	if err != nil {
		return node.Restored{}, err
	}
	defer f.Close()
	did, err := c.remote().RestoreFrom(context.WithoutCancel(c.ctx), f, opts)
	did.From.Name, did.From.Path, did.From.Time = in.Name, in.Path, in.Time
	return did, err
}
