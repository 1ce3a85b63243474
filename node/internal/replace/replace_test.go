//go:build full

package replace

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// A small database with a long WAL needs space for a copy of that WAL.
func TestCheckCountsWAL(t *testing.T) {
	dir := datadir.Dir{Path: t.TempDir()}
	r := &Replacement{Dir: dir, Retained: memberdir.Retained{Dir: dir.Member()}}
	log := memberdir.Dir{Data: dir.Member()}.WAL()
	segment := filepath.Join(log, "0.wal")
	free, err := disk.FreeSpace(dir.Path)
	if err = errors.Join(err, os.MkdirAll(log, 0o700), os.WriteFile(segment, nil, 0o600), r.Check(0)); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(segment, 2*free.Bytes); err != nil { // it is sparse, and its copy would not be
		t.Skip(err)
	}
	if p, ok := errors.AsType[*problem.Error](r.Check(0)); !ok || p.Code != "restore-space" {
		t.Errorf("the check says %v", p)
	}
}

// An operator chooses between retained data by its time, so that is the time of the last write.
func TestRetainedDataHasWALTime(t *testing.T) {
	kept := filepath.Join(t.TempDir(), "kept-1")
	r := &Replacement{Dir: datadir.Dir{Path: t.TempDir()}}
	member := memberdir.Dir{Data: kept}
	written := time.Date(2027, 3, 4, 5, 6, 7, 0, time.UTC)
	for path, at := range map[string]time.Time{
		member.DB():                          written.Add(-time.Minute),
		filepath.Join(member.WAL(), "0.wal"): written.Add(-time.Hour),
		filepath.Join(member.WAL(), "1.wal"): written,
		filepath.Join(member.WAL(), "0.tmp"): written.Add(time.Hour),
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Chtimes(path, at, at)); err != nil {
			t.Fatal(err)
		}
	}
	fi, err := os.Stat(kept)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.findRetained(kept, fi); err != nil || !r.From.Time.Equal(written) {
		t.Errorf("the data is of %v, and was written at %v: %v", r.From.Time, written, err)
	}
}
