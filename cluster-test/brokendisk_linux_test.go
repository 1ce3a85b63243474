package clustertest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/cluster-test/faultfs"
)

// TestStartAfterFailedWrite: the page cache may keep a write that the disk has refused. A node that
// starts again without a reboot must not build on that write. Otherwise its log has a hole on the
// disk, and the next power cut loses all that was acknowledged behind the hole.
func TestStartAfterFailedWrite(t *testing.T) {
	t.Parallel()
	at, store, data := shortDir(t), shortDir(t), shortDir(t)
	disk, err := faultfs.Mount(store, data, 1)
	if err != nil {
		t.Skipf("a disk with faults takes root and /dev/fuse: %v", err)
	}
	t.Cleanup(func() {
		if err := disk.Close(); err != nil {
			t.Error(err)
		}
	})
	config := filepath.Join(at, "none.yaml")
	if err := os.WriteFile(config, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	d := &dev{t: t, dir: at, socket: filepath.Join(at, "peer.sock")}
	run := func() {
		t.Helper()
		d.process = start(t, program(t, "peer"), "run", "--config", config, "--data-dir", data, "--socket", d.socket, "--log-level", "warn")
		if _, err := d.peer("wait-ready", "--quorum", "--timeout", "1m"); err != nil {
			t.Fatalf("%v\nthe node said:\n%s", err, d.process.output())
		}
	}

	run()
	d.must(d.peer("kv", "put", "before", "kept"))
	const log = "etcd/member/wal/0000000000000000-0000000000000000.wal"
	cached := func() bool { // it also reads the log into the cache, where other file systems have it anyway
		_, err := output(t, "cmp", "-n", "1000000", filepath.Join(data, log), filepath.Join(store, log))
		return err != nil && strings.Contains(err.Error(), "differ")
	}
	for tries := 1; ; tries++ { // the node may die of another write first
		cached()
		disk.Set(faultfs.Trouble{Fail: true})
		if _, err := d.peer("kv", "put", "refused", "lost", "--timeout", "1s"); err == nil {
			t.Fatal("a broken disk took a write")
		}
		if err := d.process.wait(); err == nil {
			t.Fatalf("the node ended without an error; it said:\n%s", d.process.output())
		}
		disk.Set(faultfs.Trouble{})
		if cached() {
			break
		}
		if tries == 10 {
			t.Skip("this kernel does not keep a failed write in its cache")
		}
		run()
	}

	run()
	d.must(d.peer("kv", "put", "after", "kept"))
	d.process.cmd.Process.Kill()
	d.process.wait()
	if _, err := disk.Cut(); err != nil {
		t.Fatal(err)
	}

	run()
	for _, key := range []string{"before", "after"} {
		if got, err := d.peer("kv", "get", key); strings.TrimSpace(got) != "kept" {
			t.Errorf("after the power cut %s is %q: %v", key, got, err)
		}
	}
}
