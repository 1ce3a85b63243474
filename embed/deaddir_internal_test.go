package embed

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A directory that is recreated at a dead member's path is usable.
func TestNewDirectoryAfterADeath(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	m := &Member{cfg: Config{Dir: dir}}
	m.markDead(errors.New("the disk was full"))
	if err := checkDead(dir); !errors.Is(err, ErrRestartProcess) {
		t.Errorf("the old one: %v, want ErrRestartProcess", err)
	}
	for range 100 { // each might get the inode of the first
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := checkDead(dir); err != nil {
			t.Fatalf("a new one: %v", err)
		}
	}
}
