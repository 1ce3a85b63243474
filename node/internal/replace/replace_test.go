package replace

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// A small database with a long log needs room for a copy of that log.
func TestCheckCountsTheLog(t *testing.T) {
	dir := datadir.Dir{Path: t.TempDir()}
	r := &Data{Dir: dir, Kept: memberdir.Kept{Dir: dir.Member()}}
	log := memberdir.Dir{Data: dir.Member()}.WAL()
	segment := filepath.Join(log, "0.wal")
	free, err := disk.Look(dir.Path)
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
