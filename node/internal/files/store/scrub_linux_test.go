package store

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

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
		asOtherUser(t, m, dir, func() { m.Scrub(t.Context(), "x") })
		if m.IsComplete("x", sum) == corrupt {
			t.Errorf("the version is complete: %t, want %t", corrupt, !corrupt)
		}
	}
}

// Neither a peer's request nor a restart takes an unreadable directory for corruption. A restart still finds other changes.
func TestUnreadableDirectoryIsNotCorrupt(t *testing.T) {
	for _, changed := range []bool{false, true} {
		m := newMachine(t, "")
		sum := m.put(content{"private/a.key": "key", "z.pem": "certificate"})
		dir := m.Dir("x", sum)
		must(t, os.Chmod(filepath.Join(dir, "private"), 0))
		defer os.Chmod(filepath.Join(dir, "private"), 0o755)
		if changed {
			must(t, os.Chtimes(filepath.Join(dir, "z.pem"), time.Time{}, time.Unix(1, 1)))
		}
		asOtherUser(t, m, dir, func() {
			if _, served := m.readPart("x", sha256.Sum256([]byte("key")), make([]byte, partSize)); served || !m.IsComplete("x", sum) {
				t.Errorf("the part was served: %t; the version is complete: %t", served, m.IsComplete("x", sum))
			}
			if loadTree("x", sum, dir, true).corrupt != changed {
				t.Errorf("after a restart the version is corrupt: %t", !changed)
			}
		})
	}
}

// asOtherUser calls f without root's right to read everything. It opens the path to dir first.
func asOtherUser(t *testing.T, m *machine, dir string, f func()) {
	for up := dir; up != filepath.Dir(filepath.Dir(filepath.Dir(m.cfg.Dir))); up = filepath.Dir(up) { // up to the test's directory
		must(t, os.Chmod(up, 0o755))
	}
	runtime.LockOSThread() // the fsuid is per thread
	defer runtime.UnlockOSThread()
	unix.SetfsuidRetUid(65534)
	defer unix.SetfsuidRetUid(os.Geteuid())
	if _, err := os.Stat(dir); err != nil {
		t.Skip("another user cannot reach the temporary directory: ", err)
	}
	f()
}
