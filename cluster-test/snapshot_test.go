package clustertest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// A snapshot of ours is one of etcd's: etcdutl restores it and stock etcd runs on it. And one
// that etcdctl took is one of ours.
func TestSnapshotIsEtcds(t *testing.T) {
	t.Parallel()
	d := startDev(t)
	d.must(d.peer("kv", "put", "k", "kept"))
	ours, theirs := filepath.Join(d.dir, "ours.db"), filepath.Join(d.dir, "theirs.db")
	d.must(d.peer("snapshot", "save", ours))
	d.must(d.etcdctl("snapshot", "save", theirs))
	for _, file := range []string{ours, theirs} {
		if got := d.must(d.peer("snapshot", "show", file)); !strings.Contains(got, "checksum OK, revision 2, ") {
			t.Errorf("peer snapshot show %s: %s", file, got)
		}
		if got := d.must(output(t, program(t, "etcdutl"), "snapshot", "status", file)); !strings.Contains(got, ", 2, ") {
			t.Errorf("etcdutl snapshot status %s: %s", file, got)
		}
	}
	restored, base := filepath.Join(d.dir, "restored"), freeBases(t, 1)[0]
	client, peers := fmt.Sprintf("http://127.0.0.1:%d", base), fmt.Sprintf("http://127.0.0.1:%d", base+1)
	who := []string{"--data-dir", restored, "--initial-cluster", "default=" + peers, "--initial-advertise-peer-urls", peers}
	d.must(output(t, program(t, "etcdutl"), append([]string{"snapshot", "restore", ours}, who...)...))
	stock := start(t, program(t, "etcd"), append(who, "--listen-peer-urls", peers, "--listen-client-urls", client, "--advertise-client-urls", client, "--log-level", "warn")...)
	eventually(t, func() (bool, string) {
		got, err := output(t, program(t, "etcdctl"), "--endpoints", client, "get", "k", "--print-value-only")
		return strings.TrimSpace(got) == "kept", fmt.Sprintf("stock etcd on what was restored has %q, %v; it said:\n%s", got, err, stock.output())
	})
}
