package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

// Each operation that renames directories works on those of an overlay's lower layer.
func TestRenamesOnOverlay(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	now := time.Now()
	retained := retainedName(0, now)
	const earlier = "kept-1-20260101T000000Z"
	for name, tt := range map[string]struct {
		run  func(Dir) error
		want map[string]string // where each file of the lower layer is afterwards
	}{
		"restore": {func(d Dir) error {
			state := rules.NewState()
			_, err := d.CommitRestore(&state, 2, 2, now)
			return errors.Join(err, d.Install(state))
		}, map[string]string{"d/etcd/member/db": "d/" + retained + "/member/db", "w/wal/0": "w/" + retained + "/0", "d/etcd.next/member/db": "d/etcd/member/db"}},
		"healing": {func(d Dir) error { return d.Retain(0, now) },
			map[string]string{"d/etcd/member/db": "d/" + retained + "/member/db", "w/wal/0": "w/" + retained + "/0"}},
		"discard": {Dir.Discard, map[string]string{"d/etcd/member/db": "d/etcd.discarded/member/db", "w/wal/0": "w/wal.discarded/0"}},
		"pairing and back": {func(d Dir) error {
			_, err := d.ResetAll(now)
			return errors.Join(err, d.UndoReset(earlier))
		}, map[string]string{
			"d/etcd/member/db": "d/" + retained + "/etcd/member/db", "d/files/index/a": "d/files/." + retained + "/index/a",
			"d/" + earlier + "/etcd/member/db": "d/etcd/member/db",
		}},
	} {
		root := t.TempDir()
		for _, path := range []string{"d/etcd/member/db", "d/etcd.next/member/db", "d/files/index/a", "d/" + earlier + "/etcd/member/db", "w/wal/0", "w/wal.next/0"} {
			writeFiles(t, path, filepath.Join(root, path))
		}
		testenv.Overlay(t, root)
		d := Dir{Path: filepath.Join(root, "d"), WAL: filepath.Join(root, "w")}
		if err := os.Rename(d.Member(), d.join("moved")); !errors.Is(err, syscall.EXDEV) {
			t.Fatalf("a plain rename: %v", err)
		}
		if err := tt.run(d); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for from, to := range tt.want {
			if got, err := os.ReadFile(filepath.Join(root, to)); string(got) != from {
				t.Errorf("%s: %s has %q (%v), want %s", name, to, got, err, from)
			}
		}
	}
}

// After a crash at any step of a copy-up, the next holder of the lock finds the directory whole.
func TestInterruptedCopyUp(t *testing.T) {
	for _, left := range [][]string{
		{"etcd/a", "etcd/b", ".linking.etcd/a"},
		{"etcd/a", "etcd/b", ".linked.etcd/a", ".linked.etcd/b"},
		{"etcd/b", ".linked.etcd/a", ".linked.etcd/b"},
		{".linked.etcd/a", ".linked.etcd/b"},
	} {
		d := Dir{Path: t.TempDir(), WAL: t.TempDir()}
		parents := []string{d.Path, d.WAL, d.join("kept-1-x"), d.join("files", ".kept-1-x", "@app")}
		for _, parent := range parents {
			for _, path := range left {
				writeFiles(t, "", filepath.Join(parent, path))
			}
		}
		lock, err := d.Lock()
		if err != nil {
			t.Fatal(err)
		}
		lock.Unlock()
		for _, parent := range parents {
			if files, rest := namesWithPrefix(filepath.Join(parent, "etcd"), ""), namesWithPrefix(parent, ".link"); len(files) != 2 || rest != nil {
				t.Errorf("%v in %s: the directory has %v, and %v is left", left, parent, files, rest)
			}
		}
	}
}
