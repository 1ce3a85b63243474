package core

import (
	"cmp"
	"errors"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// lateVolumes is what Start has found out about volumes that may be mounted later.
type lateVolumes struct {
	begunOn string         // the mount point of the data directory, if this start has begun that directory
	files   *problem.Error // why this node stores no files; may be nil
}

// checkVolumes comes before the node creates anything. A missing volume of the files does not stop the node, since
// that disk may be dead. The node then stores no files.
func (c *Core) checkVolumes() error {
	if err := c.Dir.CheckVolumes(c.cfg.RequirePaths); err != nil || c.Temporary {
		return err
	}
	if !c.Dir.HasState() {
		c.late.begunOn = disk.ReadVolumes().PointOf(c.Dir.Path)
	}
	if c.cfg.Files.Space < 0 {
		return nil
	}
	if missing, ok := errors.AsType[*problem.Error](c.Dir.CheckMounted(c.filesDir())); ok {
		c.late.files = missing
		c.Dir.FilesDir, c.cfg.Files.Space = "", -1
		c.owner.Publish(func(s *env.Setup) { s.Config.Files.Space = -1 })
	}
	return nil
}

func (c *Core) recordVolumes() {
	if c.Temporary {
		return
	}
	dirs := []string{c.Dir.Path, c.Dir.Member(), c.Dir.WAL, c.Dir.Snapshots()}
	if c.cfg.Files.Space >= 0 { // otherwise the directory must not even be accessed
		dirs = append(dirs, c.filesDir())
	}
	if err := c.Dir.RecordVolumes(dirs...); err != nil {
		c.Log.Warn("record the volumes of this node's directories", "err", err)
	}
}

// CheckFilesMounted returns an error if the node has started without the volume of its files.
func (c *Core) CheckFilesMounted() error {
	if c.late.files == nil {
		return nil
	}
	return c.late.files
}

// filesDirToRecord returns the value of State.FilesDir. An erasure must also know of a volume that is missing.
func (c *Core) filesDirToRecord() string {
	if c.late.files != nil {
		return c.cfg.Files.Dir
	}
	return c.Dir.FilesDir
}

func (c *Core) filesDir() string { return cmp.Or(c.cfg.Files.Dir, c.Dir.Files()) }

// pollLateVolumes stops the node once a volume has arrived that only a new start can use.
func (c *Core) pollLateVolumes() *problem.Problem {
	const do = "no action is needed if the node is restarted automatically"
	switch {
	case c.Ctx.Err() != nil:
	case c.late.begunOn != "" && c.isCovered():
		if err := datadir.MarkCovered(c.fileWatcher.lock); err != nil {
			c.Log.Warn("mark the hidden data directory", "err", err)
		}
		c.Events.Close() // the journal would reopen its file, and overwrite entries of the real one
		c.failRestart(datadir.Refuse("this node's real data was mounted over "+c.Dir.Path,
			"the node had started without it; what it has stored since is hidden below the mount point, and is not on that volume",
			do+"; while the volume is not mounted, delete the hidden files except .quorate-covered", disk.ErrNotMounted))
	case c.late.files == nil:
	case c.Dir.CheckMounted(c.filesDir()) == nil:
		c.failRestart(datadir.Refuse("the files directory "+c.filesDir()+" is available now", "the node had started without it", do, disk.ErrNotMounted))
	default:
		return &problem.Problem{Code: "files-not-mounted", What: "this machine stores no files: " + c.late.files.What, Why: c.late.files.Why,
			Do: "mount or unlock that volume; if it is permanently gone, create " + problem.ShellQuote(c.filesDir()) +
				" for the node's user, with an empty file .keep in it"}
	}
	return nil
}

// isCovered reports whether a mount has put another node's directory in the place of this node's. A copy of this
// node's own directory has the same ID.
func (c *Core) isCovered() bool {
	if !errors.Is(c.fileWatcher.lock.Refresh(), disk.ErrGone) || len(disk.ReadVolumes().PointOf(c.Dir.Path)) <= len(c.late.begunOn) {
		return false
	}
	state, err := c.Dir.LoadState()
	return err == nil && state.ID != c.ID()
}
