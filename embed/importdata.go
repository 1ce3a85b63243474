package embed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
)

// TakeSnapshot writes the data of the snapshot file into the new directory dir, for Refound. The
// file must have been checked.
func TakeSnapshot(ctx context.Context, dir, file string) error {
	to := dbPath(Config{Dir: dir})
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	fi, err := os.Stat(file)
	if err != nil {
		return err
	}
	return copyFile(ctx, file, to, fi.Size()-fi.Size()%512) // without the checksum
}

// Kept is where the data are that a member left behind.
type Kept struct {
	Dir string // as Config.Dir was
	Log string // the directory of the log's files; if empty, in Dir
}

// Size is that of the database, in bytes.
func (k Kept) Size() (int64, error) {
	fi, err := os.Stat(dbPath(Config{Dir: k.Dir}))
	if err != nil {
		return 0, err
	}
	return fi.Size(), nil
}

// HasLog says whether the log is where k says.
func (k Kept) HasLog() bool {
	there, err := isLog(cmp.Or(k.Log, walDir(Config{Dir: k.Dir})))
	return there || err != nil
}

// TakeKept writes the data of kept into the new directory dir, for Refound. They are played to the end of the log, which has what was acknowledged last:
// after a kill most of it is in no database. kept stays as it is.
func TakeKept(ctx context.Context, dir string, kept Kept) error {
	log := cmp.Or(kept.Log, walDir(Config{Dir: kept.Dir}))
	for from, to := range map[string]string{filepath.Dir(dbPath(Config{Dir: kept.Dir})): "snap", log: "wal"} {
		if err := copyDir(ctx, from, filepath.Join(dir, "member", to)); err != nil {
			return fmt.Errorf("copy %s: %w", from, err)
		}
	}
	room, err := playRoom(dir)
	if err != nil {
		return err
	}
	c := Config{Name: "kept", Dir: dir, QuotaBytes: room, MinFreeBytes: -1, Tick: virtualTick}.withDefaults()
	if _, err := Look(c); err != nil {
		return err
	}
	end, err := commitAll(walDir(c))
	if err != nil {
		return unreadable("the log in", log, err)
	}
	if err := play(ctx, c, end); err != nil {
		return err
	}
	// What belongs to the log goes with it.
	left, err := filepath.Glob(filepath.Join(dir, "member", "snap", "*.snap*"))
	if err != nil {
		return err
	}
	for _, path := range append(left, walDir(c)) {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}

// commitAll marks all that is in a log as committed, and returns the index of its last entry.
func commitAll(dir string) (end uint64, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("read log: %v", p)
		}
	}()
	lg := strictLogger()
	for repaired := false; ; repaired = true {
		snaps, err := wal.ValidSnapshotEntries(lg, dir)
		if err != nil {
			return 0, err
		}
		at := &walpb.Snapshot{}
		if len(snaps) > 0 {
			last := snaps[len(snaps)-1]
			at = &walpb.Snapshot{Index: new(last.GetIndex()), Term: new(last.GetTerm())}
		}
		w, err := wal.Open(lg, dir, at)
		if err != nil {
			return 0, err
		}
		_, state, entries, err := w.ReadAll()
		if err != nil {
			w.Close()
			if errors.Is(err, io.ErrUnexpectedEOF) && !repaired && wal.Repair(lg, dir) { // a torn write, as etcd's start takes it
				continue
			}
			return 0, err
		}
		end = max(state.GetCommit(), at.GetIndex())
		if n := len(entries); n > 0 {
			end = max(end, entries[n-1].GetIndex())
		}
		err = w.Save(&raftpb.HardState{Term: new(state.GetTerm()), Vote: new(state.GetVote()), Commit: new(end)}, nil)
		return end, errors.Join(err, w.Close())
	}
}

// playRoom is a quota that the data in dir cannot reach while their log is played. It is no larger
// than that, since etcd reserves as much address space at once: some boards have 512 GiB of it for
// a process, and systemd can give it less.
func playRoom(dir string) (int64, error) {
	sum := int64(defaultQuota)
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := e.Info()
		if err == nil && !e.IsDir() {
			sum += 2 * fi.Size() // what the log has takes more room in the database
		}
		return err
	})
	return sum, err
}

// playMost is how long nothing may move while a log is played.
const playMost = time.Minute

// play has a member without a network apply its log up to end.
func play(ctx context.Context, c Config, end uint64) error {
	m := newMember(c)
	started := make(chan error, 1)
	go func() { // which etcd may hold for ever
		defer func() {
			if p := recover(); p != nil {
				started <- m.panicked(p)
			}
		}()
		started <- m.startVirtual()
	}()
	select {
	case err := <-started:
		if err != nil {
			return err
		}
	case <-m.last.said:
		return m.last.err
	}
	defer m.Stop(context.WithoutCancel(ctx))
	for moved, was := time.Now(), uint64(0); ; {
		now := m.Status().Applied
		if now >= end {
			break
		}
		if now > was {
			moved, was = time.Now(), now
		}
		select {
		case <-m.Done():
			return m.Err()
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Millisecond):
		}
		if time.Since(moved) > playMost {
			return refuse(ErrFatal, "kept-unplayed", "the log of the kept data was not played to its end", fmt.Sprintf("it is played up to entry %d of %d, and nothing moved for %v", now, end, playMost),
				"see whether the disk and the processors are busy (iostat, top), then try again; if it stops at the same entry, restore a snapshot")
		}
	}
	return m.Stop(ctx)
}

// copyDir copies the files of a directory, which has no others below it.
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
		if errors.Is(err, fs.ErrNotExist) || err == nil && !fi.Mode().IsRegular() {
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

// copyFile copies so many bytes in steps that are synced, so that a member on the same disk
// goes on.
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
		n, err := io.CopyN(out, in, min(size, copyStep))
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
