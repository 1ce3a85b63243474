//go:build unix

package disk_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

const childEnv = "DIRLOCK_TEST_CHILD"

// TestMain doubles as the child process, which takes the lock, prints the result and exits when stdin is closed.
func TestMain(m *testing.M) {
	if dir := os.Getenv(childEnv); dir != "" {
		if _, err := disk.LockDir(dir); err != nil {
			os.Stdout.WriteString("refused\n")
			return
		}
		os.Stdout.WriteString("locked\n")
		os.Stdin.Read(make([]byte, 1))
		return
	}
	m.Run()
}

func TestLockUnlockLock(t *testing.T) {
	dir := t.TempDir()
	for range 3 {
		l, err := disk.LockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		if err := l.Unlock(); err != nil {
			t.Fatal("second Unlock:", err)
		}
	}
}

func TestSecondLockInOneProcess(t *testing.T) {
	dir := t.TempDir()
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Unlock()
	_, err = disk.LockDir(dir)
	if !errors.Is(err, disk.ErrInUse) || !strings.Contains(err.Error(), "this process") {
		t.Fatalf("got %v, want ErrInUse that names this process", err)
	}
}

func TestOtherProcess(t *testing.T) {
	dir := t.TempDir()
	c := exec.Command(os.Args[0])
	c.Env = append(os.Environ(), childEnv+"="+dir)
	in, _ := c.StdinPipe()
	out, _ := c.StdoutPipe()
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, len("locked\n"))
	if _, err := out.Read(b); err != nil || string(b) != "locked\n" {
		t.Fatalf("child said %q, %v", b, err)
	}
	_, err := disk.LockDir(dir)
	pe, ok := errors.AsType[*problem.Error](err)
	if !errors.Is(err, disk.ErrInUse) || !ok {
		t.Fatalf("got %v, want a *problem.Error that is ErrInUse", err)
	}
	if pid := strconv.Itoa(c.Process.Pid); !strings.Contains(pe.Why, pid) || !strings.Contains(pe.Do, pid) {
		t.Fatalf("%q does not name the holder %s", pe, pid)
	}
	// A killed holder leaves the file, never the lock.
	c.Process.Kill()
	in.Close()
	c.Wait()
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal("after the holder was killed:", err)
	}
	l.Unlock()
}

// PIDs are meaningless across containers, where every main process has PID 1.
func TestOtherContainer(t *testing.T) {
	pid, host := strconv.Itoa(os.Getpid()), "web-7f9c"
	for name, tt := range map[string]struct{ note, why, not string }{
		"the same pid":       {pid + "\nOTHER\npid:[7]\n" + host + "\n", host, "this process"},
		"another pid":        {"1\nOTHER\npid:[7]\n" + host + "\n", "another container", "process 1"},
		"an earlier version": {pid + "\n", "another process", "this process"},
		"just being written": {"", "another process", "this process"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			l, err := disk.LockDir(dir)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Unlock()
			if err := os.WriteFile(filepath.Join(dir, "lock"), []byte(tt.note), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err = disk.LockDir(dir)
			if !errors.Is(err, disk.ErrInUse) || !strings.Contains(err.Error(), tt.why) ||
				strings.Contains(err.Error(), tt.not) || strings.Contains(err.Error(), "ps -fp") {
				t.Errorf("got %v, want %q and not %q", err, tt.why, tt.not)
			}
		})
	}
}

// Refresh must cope with an operator who removes the lock file or moves the directory.
func TestRefresh(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	os.Mkdir(dir, 0o700)
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Unlock()
	if err := l.Refresh(); err != nil {
		t.Fatal(err)
	}
	os.Remove(filepath.Join(dir, "lock"))
	if err := l.Refresh(); err != nil {
		t.Fatal("without its file:", err)
	}
	if _, err := disk.LockDir(dir); !errors.Is(err, disk.ErrInUse) {
		t.Errorf("a second process acquired the lock: %v", err)
	}
	os.Remove(filepath.Join(dir, "lock"))
	other, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Refresh(); !errors.Is(err, disk.ErrInUse) {
		t.Errorf("another was faster: %v", err)
	}
	other.Unlock()
	away := dir + ".old"
	os.Rename(dir, away)
	if err := l.Refresh(); !errors.Is(err, disk.ErrGone) {
		t.Errorf("the directory was moved: %v", err)
	}
	os.Mkdir(dir, 0o700)
	if err := l.Refresh(); !errors.Is(err, disk.ErrGone) {
		t.Errorf("another is in its place: %v", err)
	}
	os.Remove(dir)
	os.Rename(away, dir)
	if err := l.Refresh(); err != nil {
		t.Error("it is back:", err)
	}
}

func TestNoDirectory(t *testing.T) {
	if _, err := disk.LockDir(filepath.Join(t.TempDir(), "none")); err == nil || errors.Is(err, disk.ErrInUse) {
		t.Fatalf("got %v, want an error that is not ErrInUse", err)
	}
}

// systemd-tmpfiles takes old files out of /tmp, but not from under a directory on which there
// is a lock: see tmpfiles.d(5).
func TestTmpCleanersSkipLockedDir(t *testing.T) {
	dir := t.TempDir()
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	cleaner, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer cleaner.Close()
	if err := unix.Flock(int(cleaner.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("a cleaner could lock the directory: %v", err)
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	if err := unix.Flock(int(cleaner.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		t.Errorf("after Unlock: %v", err)
	}
}

// DirLocked holds the lock for a moment. A process that starts just then must be visible to the next call.
func TestHeldAtTheSameTime(t *testing.T) {
	dir := t.TempDir()
	prober, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Flock(int(prober.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(5*time.Millisecond, func() { prober.Close() }).Stop()
	l, err := disk.LockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if !disk.DirLocked(dir) {
		t.Error("DirLocked = false, want true")
	}
	if err := l.Unlock(); err != nil {
		t.Fatal(err)
	}
	if disk.DirLocked(dir) {
		t.Error("still held")
	}
}
