package store

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// A file that the node may not read is not corrupt, and the files after it are still checked.
func TestScrubSkipsUnreadableFile(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		m := newMachine(t, "")
		sum := m.put(content{"a.key": "key", "b.pem": "certificate"})
		dir := m.Dir("x", sum)
		must(t, os.Chmod(filepath.Join(dir, "a.key"), 0))
		if corrupt {
			corruptFile(t, filepath.Join(dir, "b.pem"), true)
		}
		for up := dir; up != filepath.Dir(filepath.Dir(filepath.Dir(m.cfg.Dir))); up = filepath.Dir(up) { // up to the test's directory
			must(t, os.Chmod(up, 0o755))
		}
		runtime.LockOSThread() // the fsuid is per thread
		unix.SetfsuidRetUid(65534)
		_, err := os.Stat(dir)
		m.Scrub(t.Context(), "x")
		unix.SetfsuidRetUid(os.Geteuid())
		runtime.UnlockOSThread()
		if err != nil {
			t.Skip("another user cannot reach the temporary directory: ", err)
		}
		if m.IsComplete("x", sum) == corrupt {
			t.Errorf("the version is complete: %t, want %t", corrupt, !corrupt)
		}
	}
}
