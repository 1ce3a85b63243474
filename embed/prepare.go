package embed

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
)

// initialBytes is what a new member writes at once: it preallocates two WAL segments of 64 MB.
const initialBytes = 160 << 20

// initialFiles is how many files and directories a new member creates.
const initialFiles = 16

// locks are the functions that unlock a member's Dir and WALDir. If the member has a socket,
// the last function unlocks the socket's path.
type locks []func()

func (l locks) unlock() {
	for _, unlock := range l {
		unlock()
	}
}

// prepare runs before etcd touches anything. It locks the directories, and checks
// that they are writable and hold no other member's data. It also checks that the
// socket can be created. After a refusal here, the cause can be fixed and the start
// tried again in the same process.
func prepare(c Config) (held locks, err error) {
	defer func() {
		if err != nil {
			held.unlock()
			held = nil
		}
	}()
	dirs := []string{c.Dir}
	if c.WALDir != "" && c.WALDir != c.Dir {
		dirs = append(dirs, c.WALDir)
	}
	for _, d := range dirs {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return held, failure.DirError(d, err)
		}
	}
	if err := checkDead(c.Dir); err != nil {
		return held, err
	}
	for _, d := range dirs {
		lock, err := disk.LockDir(d)
		if errors.Is(err, disk.ErrInUse) {
			return held, err
		}
		if err != nil {
			return held, failure.DirError(d, err)
		}
		held = append(held, sync.OnceFunc(func() { lock.Unlock() }))
		if err := checkWritable(d); err != nil {
			return held, failure.DirError(d, err)
		}
	}
	c.dir().ForgetFailedWrites(c.Logger)
	if err := checkData(c); err != nil {
		return held, err
	}
	if err := checkAndSaveQuota(c); err != nil {
		return held, err
	}
	c.dir().ForgetRepairs(c.Logger)
	if c.Socket == "" {
		return held, nil
	}
	unlock, err := prepareSocket(c.Socket)
	if err != nil {
		return held, err
	}
	return append(held, unlock), nil
}

func checkWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".try-*")
	if err != nil {
		return err
	}
	f.Close()
	return os.Remove(f.Name())
}

// checkInitialSpace refuses to create a member that would die at once for lack of disk space or
// inodes.
func checkInitialSpace(c Config) error {
	if c.MinFreeBytes < 0 {
		return nil
	}
	dir := c.Dir
	if c.WALDir != "" {
		dir = c.WALDir
	}
	free, err := disk.FreeSpace(dir)
	switch {
	case err != nil:
		return nil
	case free.Files < initialFiles:
		return failure.DiskFull(dir,
			fmt.Sprintf("only %d more files can be created there, but a new member creates %d as soon as it starts", free.Files, initialFiles), nil)
	case free.Bytes < initialBytes:
		return failure.DiskFull(dir, fmt.Sprintf("%d MiB are free, but a new member writes %d MiB as soon as it starts", free.Bytes>>20, initialBytes>>20), nil)
	}
	return nil
}

// checkData checks the member's data before etcd opens it. If checkData refuses the data, the directory is untouched,
// so the start can be retried. If it accepts the data, it removes the remains of any interrupted write.
//
// The check cannot be left to etcd. etcd panics on many kinds of corruption, sometimes on its own goroutines, where we
// cannot recover. etcd would also start on another member's data under our name, and write that name into the data.
func checkData(c Config) error {
	switch found, err := memberdir.Inspect(c.dir(), c.owner()); {
	case err != nil:
		return err
	case found.Unborn:
		if err := c.dir().Clear(); err != nil {
			return err
		}
		return checkInitialSpace(c)
	case found.Fresh:
		return checkInitialSpace(c)
	case found.Torn:
		c.Logger.Info("the WAL ends with a torn write, as after a power failure; truncating it")
		return c.dir().RepairLog()
	}
	return nil
}

// Examine returns the error that Start would return for the data in the directories of c. It
// also returns their etcd version, such as "3.7.0", or "" if there are no data yet. It changes
// nothing. If a running member uses the data, the error wraps [ErrDirInUse].
func Examine(c Config) (version string, err error) {
	found, err := memberdir.Inspect(c.dir(), c.owner())
	return found.Version, err
}

func (c Config) owner() memberdir.Owner {
	return memberdir.Owner{Name: c.Name, Alone: c.InitialCluster == nil && c.RaftID == 0}
}

// Inspect reads what is in the directories of c without changing them; see [memberdir.Describe].
// If a member has died on them in this process, the error wraps [ErrRestartProcess].
func Inspect(c Config) (memberdir.Directory, error) {
	found, err := memberdir.Describe(c.dir())
	if errors.Is(err, ErrDirInUse) {
		err = cmp.Or(checkDead(c.Dir), err) // a dead member keeps its files open
	}
	return found, err
}
