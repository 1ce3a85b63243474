package slowsync

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// A program's sync waits for the disk, and the syncs of this process do not.
func TestStall(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var d Disk
	defer d.Close()
	d.Stall(true)
	cmd := exec.Command("sync", file)
	if err := d.Start(cmd); err != nil {
		t.Skip(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	if err := f.Sync(); err != nil {
		t.Error(err)
	}
	select {
	case err := <-ended:
		t.Fatalf("the program ended while its disk stalled: %v", err)
	case <-time.After(200 * time.Millisecond):
	}
	d.Stall(false)
	if err := <-ended; err != nil || d.Syncs() != 1 {
		t.Errorf("%d syncs, and the program ended with %v", d.Syncs(), err)
	}
}
