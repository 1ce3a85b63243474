package node_test

import (
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// smallSnapshot writes a minimal snapshot with a value of size bytes.
func smallSnapshot(t *testing.T, path string, size int) {
	t.Helper()
	db, err := bolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		_, kerr := tx.CreateBucket([]byte("key"))
		meta, merr := tx.CreateBucket([]byte("meta"))
		return errors.Join(kerr, merr, meta.Put([]byte("x"), make([]byte, size)))
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(b)
	if err := os.WriteFile(path, append(b, sum[:]...), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A restore that cannot complete on its disk is refused before any change. The test re-executes itself in a mount
// namespace.
func TestRestoreRefusesDisks(t *testing.T) {
	t.Parallel()
	if !testenv.InOwnMounts(t) {
		return
	}
	mount := func(at, size string) { t.Helper(); testenv.Mount(t, at, "mode=0700,size="+size) }
	at := t.TempDir()
	file := filepath.Join(at, "s.db")
	smallSnapshot(t, file, 3<<20)
	small := filepath.Join(at, "small")
	mounted := filepath.Join(at, "mounted")
	foreign := filepath.Join(at, "foreign")
	log := filepath.Join(at, "log")
	mount(small, "4m")
	mount(filepath.Join(mounted, "etcd"), "64m")
	mkdir(t, filepath.Join(at, "plain"), 0o700)
	mount(filepath.Join(log, "wal"), "64m")
	for _, tt := range []struct {
		cfg        node.Config
		code       string
		substrings []string
	}{
		{node.Config{DataDir: small}, "restore-space",
			[]string{"not enough space to restore: 3 MiB are free, and it needs 9 MiB, for twice the size of the data and for the WAL",
				"free space on that disk (see: df -h " + small + ")"}},
		{node.Config{DataDir: mounted}, "restore-mount", []string{mounted + "/etcd cannot be replaced", "is a mount point", "one level higher, at " + mounted}},
		{node.Config{DataDir: filepath.Join(at, "plain"), WALDir: log}, "restore-mount",
			[]string{log + "/wal cannot be replaced", "one level higher, at " + log}},
		{node.Config{DataDir: foreign}, "data-dir", []string{"there is no data directory", "install -d -m 0700"}},
	} {
		_, err := node.Restore(t.Context(), tt.cfg, file)
		p, ok := errors.AsType[*node.Error](err)
		if !ok || p.Code != tt.code {
			t.Errorf("%s: %v", tt.cfg.DataDir, err)
			continue
		}
		for _, want := range tt.substrings {
			if !strings.Contains(p.String(), want) {
				t.Errorf("there is no %q in %q", want, p)
			}
		}
		if left, _ := filepath.Glob(filepath.Join(tt.cfg.DataDir, "*.*")); len(left) > 0 { // state.json, etcd.next
			t.Errorf("it left %v", left)
		}
	}
}

// Commands that root runs on a stopped node's data leave all files owned by the node's user.
func TestRestoreAsItsOwner(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("changing the user requires root")
	}
	dir, file := testenv.ShortDir(t), filepath.Join(t.TempDir(), "s.db")
	smallSnapshot(t, file, 1)
	if err := os.Chown(dir, 65534, 65534); err != nil {
		t.Fatal(err)
	}
	cfg := node.Config{DataDir: dir}
	for range 2 {
		if _, err := node.Restore(t.Context(), cfg, file); err != nil {
			t.Fatal(err)
		}
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := node.Reset(cfg); err != nil {
			t.Fatal(err)
		}
	}
	files := 0
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := e.Info()
		if err == nil && fi.Sys().(*syscall.Stat_t).Uid != 65534 {
			t.Errorf("%s belongs to root", path)
		}
		files++
		return err
	})
	if err != nil || files < 10 {
		t.Errorf("%d files, %v", files, err)
	}
}

// If an earlier version left data owned by root, the error explains how to fix the ownership.
func TestRestoreOfUnreadable(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("changing the user requires root")
	}
	dir := testenv.ShortDir(t)
	kept := filepath.Join(dir, "kept-1-20260101T000000Z")
	mkdir(t, kept, 0o700)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	n := start(t, node.Config{DataDir: filepath.Join(testenv.ShortDir(t), "node")})
	runtime.LockOSThread() // the fsuid is per thread
	unix.SetfsuidRetUid(65534)
	defer func() {
		unix.SetfsuidRetUid(0)
		runtime.UnlockOSThread()
	}()
	_, err := n.Restore(t.Context(), kept)
	if p, ok := errors.AsType[*node.Error](err); !ok || !errors.Is(err, node.ErrSnapshot) || !strings.Contains(p.Do, "chown -R") || !strings.Contains(p.Do, kept) {
		t.Error(err)
	}
}

// A member retains the data that a raft snapshot replaces even if snapshots are off, so it must delete them then too.
func TestRetainedCopyYieldsSpace(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	if !testenv.InOwnMounts(t) {
		return
	}
	dir := testenv.ShortDir(t)
	testenv.Mount(t, dir, "size=250M,mode=0700")
	n := start(t, node.Config{DataDir: dir, Snapshots: node.Snapshots{Every: -1}})
	retained := dir + "/snapshots/former/4000000000000029-20270108T1950.db"
	if err := errors.Join(os.MkdirAll(filepath.Dir(retained), 0o700), os.WriteFile(retained, []byte("old"), 0o600)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the copy is deleted", n, func() bool { _, err := os.Stat(retained); return err != nil })
}
