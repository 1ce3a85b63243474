package node_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

func TestSnapshots(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	n := start(t, node.Config{DataDir: dir, EtcdConfig: noFsync})
	ctx := testContext(t, time.Minute)
	if all, err := n.Snapshots(); err != nil || len(all) != 0 {
		t.Errorf("at first: %v, %v", all, err)
	}
	store(t, n, "k", "1")
	first, err := n.SaveSnapshot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	store(t, n, "k", "2")
	second, err := n.SaveSnapshot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	all, err := n.Snapshots()
	if err != nil || len(all) != 2 || all[0] != second || all[1] != first || first.Revision >= second.Revision {
		t.Fatalf("taken %+v and %+v, listed %+v, %v", first, second, all, err)
	}
	for _, in := range all {
		got, err := node.CheckSnapshot(in.Path)
		got.Etcd = ""
		if err != nil || got != in {
			t.Errorf("%+v is read as %+v, %v", in, got, err)
		}
		// A backup must not let its reader become a member.
		secret, err := os.ReadFile(filepath.Join(dir, "cluster.secret"))
		if err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(in.Path); err != nil || bytes.Contains(b, bytes.TrimSpace(secret)) {
			t.Error("the secret is in the snapshot", err)
		}
	}
	count := 0
	for e := range n.Events(ctx, node.EventOptions{Backlog: true}) {
		if e.Type == "snapshot_taken" && (e.Name == first.Path || e.Name == second.Path) {
			count++
		}
	}
	if count != 2 {
		t.Errorf("%d events", count)
	}

	for _, name := range []string{"", "x", "../state.json", first.Path, "0000000000003a1f-20261222T0912.db"} {
		if err := n.RemoveSnapshot(ctx, name); !errors.Is(err, node.ErrSnapshot) {
			t.Errorf("remove %q: %v", name, err)
		}
	}
	if err := n.RemoveSnapshot(ctx, first.Name); err != nil {
		t.Error(err)
	}
	if all, err := n.Snapshots(); err != nil || len(all) != 1 || all[0] != second {
		t.Errorf("left are %+v, %v", all, err)
	}
}

// A stalled reader does not block defragmentation.
func TestSnapshotToSlowReader(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync})
	ctx := testContext(t, time.Minute)
	store(t, n, "k", strings.Repeat("x", 1<<20))
	r, w := io.Pipe()
	sent := make(chan error, 1)
	go func() { sent <- errors.Join(n.Snapshot(ctx, w), w.Close()) }()
	var b bytes.Buffer
	if _, err := io.CopyN(&b, r, 1); err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if _, err := n.Etcd().Defragment(short, ""); err != nil {
		t.Error("a slow reader blocks defragmentation:", err)
	}
	if _, err := io.Copy(&b, r); err != nil {
		t.Fatal(err)
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
	path := filepath.Join(t.TempDir(), "got")
	if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := node.CheckSnapshot(path); err != nil {
		t.Error(err)
	}
}

// A file with a snapshot's name is always complete.
func TestSnapshotAppearsAtomically(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync})
	for range 16 {
		store(t, n, "k", strings.Repeat("x", 1<<20))
	}
	done := make(chan error, 1)
	go func() {
		_, err := n.SaveSnapshot(context.Background())
		done <- err
	}()
	for {
		all, err := n.Snapshots()
		if err != nil {
			t.Fatal(err)
		}
		for _, in := range all {
			if _, err := node.CheckSnapshot(in.Path); err != nil {
				t.Fatal(err)
			}
		}
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
			return
		case <-time.After(time.Millisecond):
		}
	}
}

// A snapshot is taken only after a write. The temporary files of a dead process are removed.
func TestAutomaticSnapshots(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	left := filepath.Join(dir, "snapshots", "new.tmp")
	mkdir(t, filepath.Dir(left), 0o700)
	write(t, left)
	n := start(t, node.Config{DataDir: dir, EtcdConfig: noFsync, Snapshots: node.Snapshots{Every: time.Nanosecond}})
	store(t, n, "k", "v")
	ctx := testContext(t, time.Minute)
	for e, err := range n.Events(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Type == "snapshot_taken" {
			break
		}
	}
	if _, err := os.Stat(left); err == nil {
		t.Error("half a snapshot is left")
	}
	all, err := n.Snapshots()
	if err != nil || len(all) != 1 || all[0].Saved {
		t.Errorf("%+v, %v", all, err)
	}
}

func store(t *testing.T, n *node.Node, key, value string) {
	t.Helper()
	if _, err := n.Etcd().Put(testContext(t, time.Minute), key, value); err != nil {
		t.Fatal(err)
	}
}
