package node

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/datadir"
)

// However little space there is, two are left until there is another one.
func TestRoomLeavesTwo(t *testing.T) {
	s := &snapshots{n: &Node{log: slog.New(slog.DiscardHandler)}, dir: datadir.Dir{Path: t.TempDir()}}
	if err := os.Mkdir(s.dir.Snapshots(), 0o700); err != nil {
		t.Fatal(err)
	}
	for day := range 5 {
		f := datadir.Snapshot{Revision: int64(day), At: time.Date(2026, 3, 1+day, 9, 0, 0, 0, time.UTC)}
		if err := os.WriteFile(s.dir.Snapshot(f.Name()), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.makeRoom(-1 << 60)
	if files, err := s.files(); err != nil || len(files) != 5 {
		t.Errorf("with room for all %v are left, %v", files, err)
	}
	s.makeRoom(1 << 60)
	if files, err := s.files(); err != nil || len(files) != 2 || files[0].Revision != 4 || files[1].Revision != 3 {
		t.Errorf("without room %v are left, %v", files, err)
	}
}

func TestLostSince(t *testing.T) {
	for _, tt := range [][3]int64{{0, 9, 0}, {4, 9, 5}, {9, 4, 0}, {4, 4 + 1<<40, 0}} {
		if got := lostSince(tt[0], tt[1]); got != tt[2] {
			t.Errorf("from %d to %d were lost %d, want %d", tt[0], tt[1], got, tt[2])
		}
	}
}
