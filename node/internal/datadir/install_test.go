package datadir

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The next start completes the renames after a crash at any point.
func TestInstallAfterCrash(t *testing.T) {
	for _, initial := range []map[location]string{
		{dataLive: "old", dataNext: "new"},
		{dataNext: "new"}, // the old ones were lost
		{dataLive: "old", dataNext: "new", walLive: "old", walNext: "new"},
		{dataLive: "old", dataNext: "new", walNext: "new"},
	} {
		for crash := range 5 {
			disk := maps.Clone(initial)
			present := func(p location) bool { return disk[p] != "" }
			for _, maxMoves := range []int{crash, 5} {
				for i, m := range pendingMoves(present) {
					if i == maxMoves {
						break
					}
					if disk[m.to] != "" || disk[m.from] == "" {
						t.Fatalf("from %v: %v is renamed over %v", disk, m.from, m.to)
					}
					disk[m.to] = disk[m.from]
					delete(disk, m.from)
				}
				if disk[dataNext] == "" && initial[walNext] != "" && disk[walLive] != "new" {
					t.Fatalf("after %d renames of %v nothing tells that some are missing: %v", crash, initial, disk)
				}
			}
			want := map[location]string{dataLive: "new"}
			if initial[dataLive] != "" {
				want[dataRetained] = "old"
			}
			if initial[walNext] != "" {
				want[walLive] = "new"
			}
			if initial[walLive] != "" {
				want[walRetained] = "old"
			}
			if !maps.Equal(disk, want) {
				t.Errorf("from %v with a crash after %d renames: %v, want %v", initial, crash, disk, want)
			}
		}
	}
}

// Without a commit the old data stays, however far the restore got.
func TestInstallNeedsCommit(t *testing.T) {
	for what, note := range map[string]string{"half a copy": "", "a copy that is whole": `{"format": 1, "etcd_cluster": "7", "kept": "kept-5-x"}`} {
		s := Dir{Path: t.TempDir(), WAL: t.TempDir()}
		for p, text := range map[location]string{dataLive: "old", dataNext: "new", walLive: "old", walNext: "new"} {
			if err := os.Mkdir(s.path(p, ""), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(s.path(p, ""), "data"), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if note != "" {
			if err := os.WriteFile(filepath.Join(s.path(dataNext, ""), manifestName), []byte(note), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Install(rules.State{EtcdCluster: 5}); err != nil {
			t.Fatal(err)
		}
		for _, p := range []location{dataLive, walLive} {
			if b, err := os.ReadFile(filepath.Join(s.path(p, ""), "data")); string(b) != "old" {
				t.Errorf("%s: the data are %q, %v", what, b, err)
			}
		}
		for _, p := range []location{dataNext, walNext} {
			if _, err := os.Stat(s.path(p, "")); err == nil {
				t.Errorf("%s: %s is left", what, s.path(p, ""))
			}
		}
	}
}
