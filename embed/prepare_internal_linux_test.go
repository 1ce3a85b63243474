package embed

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// The page cache may hold a write that the disk rejected. The canary builds-on-the-cache shows what a member loses if
// it trusts the cache.
func TestLogIsReadFromTheDisk(t *testing.T) {
	c := Config{Dir: t.TempDir(), MinFreeBytes: -1}.withDefaults()
	if err := os.Mkdir(filepath.Dir(c.dir().WAL()), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := c.dir().CreateLog(1, 1); err != nil {
		t.Fatal(err)
	}
	log := filepath.Join(c.dir().WAL(), "0000000000000000-0000000000000000.wal")
	f, err := os.Open(log)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	if blocksRead(func() { Inspect(c) }) == 0 { // this fills the cache again
		t.Skip("the temporary directory has no disk whose reads are counted")
	}
	read := blocksRead(func() {
		held, err := prepare(c)
		if err != nil {
			t.Fatal(err)
		}
		held.unlock()
	})
	if read == 0 {
		t.Error("prepare read the WAL from the page cache")
	}
}

// blocksRead counts the blocks that f reads from a disk.
func blocksRead(f func()) int64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after unix.Rusage
	unix.Getrusage(unix.RUSAGE_THREAD, &before)
	f()
	unix.Getrusage(unix.RUSAGE_THREAD, &after)
	return int64(after.Inblock - before.Inblock)
}
