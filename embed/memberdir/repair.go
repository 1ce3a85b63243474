package memberdir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/disk"
)

// RepairLog truncates a torn write at the end of the WAL. Call it only if [Inspect] has accepted the data, which
// ensures that all applied entries survive. If it fails, it may be called again.
//
// etcd would make the same repair at its start, but with three drawbacks. First, if an fsync fails, etcd leaks its lock
// on the WAL, and then waits for that lock. Second, etcd hides why a repair has failed, so a lack of file descriptors
// would look like corrupt data. Third, it leaves a backup of the 64 MB segment behind.
func (d Dir) RepairLog() error {
	if err := d.AwaitLog(); err != nil {
		return err
	}
	switch err := truncateTornWrite(d.WAL()); {
	case err == nil:
		return nil
	case disk.IsFull(err):
		return failure.DiskFull(d.WAL(), "the incomplete last write of its WAL cannot be removed: "+err.Error(), err)
	case failure.IsResourceExhausted(err):
		return failure.ResourceExhausted(err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return failure.NotWritable(d.WAL(), err)
	default:
		// The disk may work again at the next start, so return a plain error, which lets systemd restart `peer run`.
		// After a refusal to start (see problem.Refuse), systemd would not restart it.
		return fmt.Errorf("truncate a torn write in the WAL: %w; check the disk (dmesg, smartctl -a), then start again", err)
	}
}

func truncateTornWrite(dir string) error {
	names, err := listSegments(dir)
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
	if err := segment.Truncate(log.tornAt); err != nil {
		return err
	}
	return segment.Sync()
}

// ForgetRepairs removes the backups of WAL segments that the repairs of earlier versions left. Nothing reads them.
func (d Dir) ForgetRepairs(log *slog.Logger) {
	files, _ := os.ReadDir(d.WAL())
	for _, e := range files {
		if !strings.HasSuffix(e.Name(), ".wal.broken") {
			continue
		}
		if err := os.Remove(filepath.Join(d.WAL(), e.Name())); err != nil {
			log.Warn("remove the backup of a repaired WAL segment", "err", err)
		}
	}
}
