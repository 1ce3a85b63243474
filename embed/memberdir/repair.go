package memberdir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/disk"
)

// RepairLog cuts a torn write off the end of the log. It first saves a copy of the affected segment file. Call
// RepairLog only if [Inspect] has accepted the data: Inspect checks that all entries which the database has applied
// survive the cut. If RepairLog fails, it may be called again.
//
// etcd would make the same repair at its start, but with two drawbacks. First, if an fsync fails, etcd leaks its lock
// on the log, and then waits for that lock. Second, etcd hides why a repair has failed, so a lack of file descriptors
// would look like damaged data.
func (at Dir) RepairLog() error {
	if err := at.AwaitLog(); err != nil {
		return err
	}
	switch err := cutTornWrite(at.WAL()); {
	case err == nil:
		return nil
	case disk.IsFull(err):
		return failure.FullFor(at.WAL(), "the last write to its WAL was torn, and the repair needs 64 MB for a backup", err)
	case failure.IsScarce(err):
		return failure.Scarce(err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return failure.NotWritable(at.WAL(), err)
	default:
		// The disk may work again at the next start, so return a plain error, which lets systemd restart `peer run`.
		// After a refusal to start (see problem.Refuse), systemd would not restart it.
		return fmt.Errorf("truncate a torn write in the WAL: %w; check the disk (dmesg, smartctl -a), then start again", err)
	}
}

func cutTornWrite(dir string) error {
	names, err := segments(dir)
	if err != nil {
		return err
	}
	last := names[len(names)-1]
	log, err := readSegment(dir, last)
	if err != nil || log.tornAt == 0 {
		return err
	}
	segment, err := os.OpenFile(filepath.Join(dir, last), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer segment.Close()
	if err := keepBroken(segment); err != nil {
		return err
	}
	if err := segment.Truncate(log.tornAt); err != nil {
		return err
	}
	return segment.Sync()
}

// keepBroken copies a log segment to a file with the suffix ".broken", as etcd's own repair does. If copying fails,
// keepBroken removes the partial copy, which could otherwise keep the disk full.
func keepBroken(segment *os.File) error {
	kept, err := os.OpenFile(segment.Name()+".broken", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(kept, segment)
	if err = errors.Join(err, kept.Close()); err != nil {
		os.Remove(kept.Name())
	}
	return err
}

// ForgetRepairs removes old copies of log segments. Each repair of the log leaves a copy of 64 MB. The copies would
// fill the disk of a machine that loses power each night. Nothing reads them; the newest is kept for diagnosis.
func (at Dir) ForgetRepairs(log *slog.Logger) {
	files, _ := os.ReadDir(at.WAL()) // sorted by name, which is also by age
	copies := slices.DeleteFunc(files, func(e fs.DirEntry) bool { return !strings.HasSuffix(e.Name(), ".wal.broken") })
	for _, e := range copies[:max(0, len(copies)-1)] {
		if err := os.Remove(filepath.Join(at.WAL(), e.Name())); err != nil {
			log.Warn("remove an old WAL backup", "error", err)
		}
	}
}
