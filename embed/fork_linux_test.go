package embed_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A member can restart immediately even while the process forks. The child holds duplicates of all descriptors until it
// calls exec.
func TestStartAgainWhileForking(t *testing.T) {
	t.Parallel()
	c := fastConfig(t)
	m := startReady(t, c)
	var copies []int
	fds, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range fds {
		fd, _ := strconv.Atoi(filepath.Base(name))
		if to, err := os.Readlink(name); err == nil && strings.HasPrefix(to, c.Dir) {
			if own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
				copies = append(copies, own)
			}
		}
	}
	time.AfterFunc(time.Second, func() { // simulates the exec
		for _, fd := range copies {
			unix.Close(fd)
		}
	})
	if len(copies) < 3 {
		t.Errorf("only %d files are open, want the lock, the WAL and the database", len(copies))
	}
	stop(t, m)
	startReady(t, c)
}
