package node_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A volume keeps its contents while it is not mounted.
type volume struct {
	t             *testing.T
	device, point string
}

// newVolume returns a mounted volume.
func newVolume(t *testing.T) volume {
	t.Helper()
	if disk.IsMountRoot("/etc/hostname") {
		t.Skip("in a container, only RequirePaths counts")
	}
	v := volume{t, testenv.ShortDir(t), testenv.ShortDir(t)}
	testenv.Mount(t, v.device, "mode=0700")
	v.mount()
	t.Cleanup(func() { syscall.Unmount(v.point, syscall.MNT_DETACH) })
	return v
}

func (v volume) mount() {
	v.t.Helper()
	if err := syscall.Mount(v.device, v.point, "", syscall.MS_BIND, ""); err != nil {
		v.t.Fatal(err)
	}
}

func (v volume) unmount() {
	v.t.Helper()
	if err := syscall.Unmount(v.point, syscall.MNT_DETACH); err != nil {
		v.t.Fatal(err)
	}
}

func (v volume) requireBare() {
	v.t.Helper()
	if entries, err := os.ReadDir(v.point); len(entries) > 0 || err != nil {
		v.t.Errorf("the bare mount point has %v: %v", entries, err)
	}
}

func requireWaitsForVolume(t *testing.T, cfg node.Config) {
	t.Helper()
	n, err := node.Start(t.Context(), cfg)
	if err == nil {
		n.Close()
	}
	if !errors.Is(err, disk.ErrNotMounted) || !errors.Is(err, node.ErrDataDir) {
		t.Fatalf("Start: %v", err)
	}
	if err := cfg.Preflight(); !errors.Is(err, disk.ErrNotMounted) {
		t.Errorf("Preflight: %v", err)
	}
	if _, err := node.Restore(t.Context(), cfg, "any.db"); !errors.Is(err, disk.ErrNotMounted) {
		t.Errorf("Restore: %v", err)
	}
	if len(node.Inspect(cfg).Problems) == 0 {
		t.Error("Inspect finds no problem")
	}
}

func requireValue(t *testing.T, n *node.Node, key, want string) {
	t.Helper()
	r, err := n.Etcd().Get(testContext(t, time.Minute), key)
	if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != want {
		t.Fatalf("%s is %v: %v", key, r, err)
	}
}

func awaitVolumeRestart(t *testing.T, n *node.Node) {
	t.Helper()
	eventually(t, "the node stops", n, func() bool { return errors.Is(n.Err(), disk.ErrNotMounted) })
	n.Close()
}

func TestRequirePaths(t *testing.T) {
	t.Parallel()
	top := testenv.ShortDir(t)
	cfg := node.Config{DataDir: filepath.Join(top, "data"), RequirePaths: []string{filepath.Join(top, "unlocked")}}
	requireWaitsForVolume(t, cfg)
	if entries, _ := os.ReadDir(top); len(entries) > 0 {
		t.Errorf("%v was created", entries)
	}
	if err := errors.Join(os.WriteFile(cfg.RequirePaths[0], nil, 0o600), cfg.Preflight()); err != nil {
		t.Error(err)
	}
	cfg.RequirePaths[0] = "unlocked"
	if _, err := cfg.Check(); !errors.Is(err, node.ErrConfig) {
		t.Errorf("a relative path: %v", err)
	}
}

// Only the record in the files directory knows of the volume.
func TestLateDataVolume(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	if !testenv.InOwnMounts(t) {
		return
	}
	v := newVolume(t)
	cfg := node.Config{DataDir: filepath.Join(v.point, "data"), Files: node.FilesConfig{Dir: testenv.ShortDir(t)}, EtcdConfig: noFsync}
	n := start(t, cfg)
	store(t, n, "k", "real")
	n.Close()
	v.unmount()
	requireWaitsForVolume(t, cfg)
	v.requireBare()

	if out, err := exec.Command("cp", "-a", v.device+"/data", v.point).CombinedOutput(); err != nil { // a move off the volume
		t.Fatalf("%v: %s", err, out)
	}
	requireValue(t, start(t, cfg), "k", "real")
}

func TestLateSideVolumes(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	if !testenv.InOwnMounts(t) {
		return
	}
	files, share := newVolume(t), newVolume(t)
	cfg := node.Config{DataDir: testenv.ShortDir(t), Files: node.FilesConfig{Dir: files.point}, EtcdConfig: noFsync,
		Snapshots: node.Snapshots{Every: time.Millisecond}, CopySnapshot: node.CopyInto(share.point, 0)}
	n := start(t, cfg)
	store(t, n, "k", "1")
	eventually(t, "the share is recorded", n, func() bool {
		record, _ := os.ReadFile(filepath.Join(cfg.DataDir, ".quorate-volumes"))
		return strings.Contains(string(record), share.point)
	})
	n.Close()
	files.unmount()
	share.unmount()
	n = start(t, cfg)
	awaitProblemText(t, n, "files-not-mounted", files.point)
	awaitProblemText(t, n, "snapshot-copy-failed", "not mounted")
	files.requireBare()
	share.requireBare()
	share.mount()
	eventually(t, "the copies resume", n, func() bool { return !hasProblem(n, "snapshot-copy-failed") })
	files.mount()
	awaitVolumeRestart(t, n)
}

func TestEraseNeedsAllVolumes(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	if !testenv.InOwnMounts(t) {
		return
	}
	wal, files := newVolume(t), newVolume(t)
	cfg := node.Config{DataDir: testenv.ShortDir(t), WALDir: wal.point, Files: node.FilesConfig{Dir: files.point}, EtcdConfig: noFsync}
	start(t, cfg).Close()
	erase := func() error {
		_, err := node.Erase(node.Config{DataDir: cfg.DataDir}, node.EraseOptions{Confirmed: true})
		return err
	}
	for _, v := range []volume{wal, files} {
		v.unmount()
		if err := erase(); !errors.Is(err, disk.ErrNotMounted) {
			t.Fatalf("without %s: %v", v.point, err)
		}
		if v == wal {
			if _, err := node.Reset(cfg); !errors.Is(err, disk.ErrNotMounted) {
				t.Fatalf("Reset: %v", err)
			}
		} else {
			start(t, cfg).Close()
			if err := erase(); !errors.Is(err, disk.ErrNotMounted) {
				t.Fatalf("after a start without files: %v", err)
			}
		}
		v.mount()
	}
	must(node.Reset(cfg))
	for _, v := range []volume{wal, files} {
		v.unmount()
		if err := erase(); !errors.Is(err, disk.ErrNotMounted) {
			t.Fatalf("after a reset, without %s: %v", v.point, err)
		}
		v.mount()
	}
	if err := erase(); err != nil {
		t.Error(err)
	}
}

// Nothing knows of the volume, so the node begins on its bare mount point.
func TestRealDataMountedOver(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	if !testenv.InOwnMounts(t) {
		return
	}
	v := newVolume(t)
	cfg := node.Config{DataDir: filepath.Join(v.point, "data"), EtcdConfig: noFsync}
	n := start(t, cfg)
	store(t, n, "k", "real")
	n.Close()
	v.unmount()
	n = start(t, cfg)
	store(t, n, "k", "hidden")
	v.mount()
	awaitVolumeRestart(t, n)
	n = start(t, cfg)
	requireValue(t, n, "k", "real")
	n.Close()
	v.unmount()
	requireWaitsForVolume(t, cfg)
}
