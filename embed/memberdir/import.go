package memberdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
)

// ImportSnapshot writes the data of the snapshot file into the new directory dir, for NewCluster. The
// file must have been checked.
func ImportSnapshot(ctx context.Context, dir, file string) error {
	to := Dir{Data: dir}.DB()
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	fi, err := os.Stat(file)
	if err != nil {
		return err
	}
	return copyFile(ctx, file, to, fi.Size()-fi.Size()%512) // without the checksum
}

// Retained locates the retained data of a former member.
type Retained struct {
	Dir string // as Config.Dir was
	Log string // the directory of the WAL's files; if empty, the WAL is in Dir

	// Remains, if set, is imported in place of the WAL. It is the result of [Retained.Salvage].
	Remains *Remains
}

func (r Retained) walDir() string { return cmp.Or(r.Log, Dir{Data: r.Dir}.WAL()) }

// Size returns the size of the database file, in bytes.
func (r Retained) Size() (int64, error) {
	fi, err := os.Stat(Dir{Data: r.Dir}.DB())
	if err != nil {
		return 0, err
	}
	return fi.Size(), nil
}

// HasLog reports whether the WAL exists at the location that k names. It also returns true if that location cannot be
// read.
func (r Retained) HasLog() bool {
	exists, err := containsWAL(r.walDir())
	return exists || err != nil
}

// ImportRetained writes the retained data into the new directory dir, for NewCluster. It replays the whole WAL, because
// after a kill the latest acknowledged writes are only there. The files of kept are not changed. replay must start a
// member on dir with the given quota, and make it apply the WAL up to the index end.
func ImportRetained(ctx context.Context, dir string, retained Retained, replay func(quota int64, end uint64) error) error {
	if err := retained.copyTo(ctx, dir); err != nil {
		return err
	}
	if retained.Remains != nil && len(retained.Remains.entries) == 0 { // the database has all that is left
		return nil
	}
	quota, err := replayQuota(dir)
	if err != nil {
		return err
	}
	dst := Dir{Data: dir}
	if _, err := Describe(dst); err != nil {
		return err
	}
	end, err := commitAll(dst.WAL())
	if err != nil {
		return readError("the WAL in", retained.walDir(), err)
	}
	if err := dst.AwaitLog(); err != nil {
		return err
	}
	if err := replay(quota, end); err != nil {
		return err
	}
	// The snapshot files belong to the WAL, and are removed with it.
	left, err := filepath.Glob(filepath.Join(dir, "member", "snap", "*.snap*"))
	if err != nil {
		return err
	}
	for _, path := range append(left, dst.WAL()) {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}

// copyTo copies the database and the WAL into the new directory dir.
func (r Retained) copyTo(ctx context.Context, dir string) error {
	if r.Remains != nil {
		return r.Remains.copyTo(ctx, r, Dir{Data: dir})
	}
	for from, to := range map[string]string{filepath.Dir(Dir{Data: r.Dir}.DB()): "snap", r.walDir(): "wal"} {
		if err := copyDir(ctx, from, filepath.Join(dir, "member", to)); err != nil {
			return fmt.Errorf("copy %s: %w", from, err)
		}
	}
	return nil
}

// commitAll marks all entries of a WAL as committed, and returns the index of its last entry.
func commitAll(dir string) (end uint64, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("read WAL: %v", p)
		}
	}()
	lg := strictLogger()
	if err := truncateTornWrite(dir); err != nil {
		return 0, err
	}
	snaps, err := wal.ValidSnapshotEntries(lg, dir)
	if err != nil {
		return 0, err
	}
	snap := &walpb.Snapshot{}
	if len(snaps) > 0 {
		last := snaps[len(snaps)-1]
		snap = &walpb.Snapshot{Index: new(last.GetIndex()), Term: new(last.GetTerm())}
	}
	if err := awaitWALUnlocked(dir); err != nil {
		return 0, err
	}
	w, err := wal.Open(lg, dir, snap)
	if err != nil {
		return 0, err
	}
	_, state, entries, err := w.ReadAll()
	if err != nil {
		w.Close()
		return 0, err
	}
	end = max(state.GetCommit(), snap.GetIndex())
	if n := len(entries); n > 0 {
		end = max(end, entries[n-1].GetIndex())
	}
	err = w.Save(&raftpb.HardState{Term: new(state.GetTerm()), Vote: new(state.GetVote()), Commit: new(end)}, nil)
	return end, errors.Join(err, w.Close())
}

// replayQuota returns a quota that the data in dir cannot reach while their WAL is replayed. The quota
// must not be much larger than needed, since etcd reserves that much address space at once. On some
// boards a process has only 512 GiB of address space, and systemd can limit it further.
func replayQuota(dir string) (int64, error) {
	const headroom = 512 << 20
	total := int64(headroom)
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := e.Info()
		if err == nil && !e.IsDir() {
			total += 2 * fi.Size() // entries take more space in the database
		}
		return err
	})
	return total, err
}

// copyDir copies the regular files of a directory. It does not descend into subdirectories.
func copyDir(ctx context.Context, from, to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		fi, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) || (err == nil && !fi.Mode().IsRegular()) {
			continue
		}
		if err != nil {
			return err
		}
		if err := copyFile(ctx, filepath.Join(from, e.Name()), filepath.Join(to, e.Name()), fi.Size()); err != nil {
			return err
		}
	}
	return nil
}

// copyFile copies size bytes in synced steps, so that a member on the same disk is not blocked.
func copyFile(ctx context.Context, from, to string, size int64) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	for size > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		n, err := io.CopyN(out, in, min(size, copyBatchBytes))
		if err == nil {
			err = out.Sync()
		}
		if err != nil {
			return err
		}
		size -= n
	}
	return out.Close()
}
