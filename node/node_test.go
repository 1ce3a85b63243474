package node_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func TestEmptyConfigIsUsableAtOnce(t *testing.T) {
	n := start(t, node.Config{})
	ctx := testContext(t, 10*time.Second)
	h, err := n.Mutex("x").Lock(ctx) // waits for quorum under its own ctx
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	w := n.Etcd().Watch(ctx, "k")
	if _, err := n.Etcd().Txn(ctx).If(h.Guard()).Then(clientv3.OpPut("k", "v")).Commit(); err != nil {
		t.Fatal(err)
	}
	if r := <-w; r.Err() != nil || string(r.Events[0].Kv.Value) != "v" {
		t.Errorf("watch delivered %+v", r)
	}
	if err := h.Release(ctx); err != nil {
		t.Fatal(err)
	}
	s := n.Status()
	if s.Phase != node.Running || !s.Quorum || s.Leader != s.ID || len(s.Problems) != 0 || len(s.Members) != 1 ||
		!s.Members[0].Self || s.Members[0].Role != "voter" {
		t.Errorf("status = %+v", s)
	}
	dir := n.DataDir()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the temporary directory is still there: %v", err)
	}
}

func TestCloseKeepsIdentityAndData(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortDir(t), "data")
	ctx := testContext(t, 20*time.Second)
	n := start(t, node.Config{DataDir: dir, Name: "box"})
	if _, err := n.Etcd().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	before := n.Status()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); !errors.Is(err, node.ErrClosed) {
		t.Errorf("second Close: %v", err)
	}
	if err := n.Err(); err != nil {
		t.Errorf("Err after Close: %v", err)
	}
	if s := n.Status(); s.Phase != node.Stopped {
		t.Errorf("phase after Close: %s", s.Phase)
	}
	if err := n.Ready(ctx); !errors.Is(err, node.ErrClosed) {
		t.Errorf("Ready after Close: %v", err)
	}
	for _, name := range []string{"peer.sock", "etcd.sock"} {
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is still there: %v", name, err)
		}
	}
	again := start(t, node.Config{DataDir: dir})
	r, err := again.Etcd().Get(ctx, "k")
	if err != nil || len(r.Kvs) != 1 {
		t.Fatalf("after the restart: %v, %v", r, err)
	}
	if after := again.Status(); after.ID != before.ID || after.Etcd.ClusterID != before.Etcd.ClusterID {
		t.Errorf("identity changed from %+v to %+v", before, after)
	}
}

// A single node refuses to start if its member directory is an empty mount point.
func TestDataNotMounted(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortDir(t), "data")
	ctx := testContext(t, 20*time.Second)
	n := start(t, node.Config{DataDir: dir})
	if _, err := n.Etcd().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	place, disk := filepath.Join(dir, "etcd"), filepath.Join(dir, "disk")
	if err := os.Rename(place, disk); err != nil {
		t.Fatal(err)
	}
	mkdir(t, place, 0o700)
	if _, err := node.Start(t.Context(), node.Config{DataDir: dir}); !errors.Is(err, node.ErrDataDir) {
		t.Fatalf("err = %v, want ErrDataDir", err)
	}
	if err := errors.Join(os.Remove(place), os.Rename(disk, place)); err != nil {
		t.Fatal(err)
	}
	r, err := start(t, node.Config{DataDir: dir}).Etcd().Get(ctx, "k")
	if err != nil || len(r.Kvs) != 1 {
		t.Errorf("got %v, %v", r, err)
	}
}

// A killed process leaves sockets, a lock file and leases; the next start takes
// all of them over, and its locks are free at once rather than after their TTL.
func TestStartAfterKill(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	kill := startChild(t, dir)
	kill()
	if _, err := os.Stat(filepath.Join(dir, "peer.sock")); err != nil {
		t.Fatalf("the killed process left no socket to replace: %v", err)
	}
	n := start(t, node.Config{DataDir: dir})
	h, err := n.Mutex("held").Lock(testContext(t, 20*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(context.Background())
}

// A second node on the same directory does not disturb the first.
func TestTwoProcessesOnOneDirectory(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	startChild(t, dir)
	_, err := node.Start(t.Context(), node.Config{DataDir: dir})
	if !errors.Is(err, node.ErrInUse) {
		t.Fatalf("err = %v", err)
	}
	if s, err := (node.Remote{Socket: filepath.Join(dir, "peer.sock")}).Status(t.Context()); err != nil || !s.Quorum {
		t.Errorf("the first node: %+v, %v", s, err)
	}
}

func TestTwoNodesInOneProcess(t *testing.T) {
	t.Parallel()
	a, b := start(t, node.Config{}), start(t, node.Config{})
	ctx := testContext(t, 10*time.Second)
	for _, n := range []*node.Node{a, b} {
		h, err := n.Mutex("same name").TryLock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(ctx)
	}
	if a.Status().Etcd.ClusterID == b.Status().Etcd.ClusterID {
		t.Error("two single nodes are one cluster")
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Etcd().Put(ctx, "k", "v"); err != nil {
		t.Errorf("closing one node hurt the other: %v", err)
	}
}

// If another program takes a single node's raft port between starts, the node picks and publishes a new one. No peer
// knows the old port.
func TestRaftPortTaken(t *testing.T) {
	dir := testenv.ShortDir(t)
	ctx := testContext(t, 20*time.Second)
	n := start(t, node.Config{DataDir: dir})
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	old := n.Status().Members[0].PeerURL
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	occupy(t, old)
	again := start(t, node.Config{DataDir: dir})
	for again.Status().Members[0].PeerURL == old {
		select {
		case <-ctx.Done():
			t.Fatalf("the member list still reports %s", old)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func TestCloseReleasesLocks(t *testing.T) {
	n := start(t, node.Config{})
	ctx := testContext(t, 10*time.Second)
	h, err := n.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	held := h.Context(context.Background())
	waiting := make(chan error, 1)
	go func() {
		_, err := n.Mutex("x").Lock(ctx)
		waiting <- err
	}()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if h.Valid() || held.Err() == nil {
		t.Error("the lock is still valid after Close")
	}
	if err := <-waiting; err == nil {
		t.Error("a lock was granted by a closed node")
	}
}

// A callback that outlasts Close keeps its lease, but the temporary directory is still removed.
func TestCloseBesideCallback(t *testing.T) {
	n := start(t, node.Config{CloseTimeout: time.Millisecond})
	began := make(chan struct{})
	end := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		n.Mutex("x").Do(t.Context(), func(context.Context, *recipes.Held) error {
			close(began)
			<-end
			return nil
		})
	}()
	<-began
	if err := n.Close(); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Close returned %v", err)
	}
	if _, err := os.Stat(n.DataDir()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the temporary directory is still there: %v", err)
	}
	close(end)
	<-ended
}

func TestEvents(t *testing.T) {
	n := start(t, node.Config{})
	ctx := testContext(t, 10*time.Second)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	h, err := n.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Release(ctx); err != nil {
		t.Fatal(err)
	}
	want := []string{"started", "ready", "lock_acquired", "lock_released"}
	for e, err := range n.Events(ctx) {
		if err != nil {
			t.Fatalf("still missing %v: %v", want, err)
		}
		if i := slices.Index(want, e.Type); i >= 0 {
			want = slices.Delete(want, i, i+1)
		}
		if len(want) == 0 {
			break
		}
	}
	closed := make(chan []string)
	go func() {
		var types []string
		for e := range n.Events(context.Background()) {
			types = append(types, e.Type)
		}
		closed <- types
	}()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	types := <-closed // the stream ends with the node
	if len(types) < 2 || !slices.Equal(types[len(types)-2:], []string{"stopping", "stopped"}) {
		t.Errorf("events: %v", types)
	}
}

// Setting WALDir after the first start gives an error with working advice, and is not reported as data loss.
func TestWALDirSetLater(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]node.Config{"single": {DataDir: filepath.Join(testenv.ShortDir(t), "data")}, "of a cluster": clusterConfigs(t, 1)[0]} {
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t, 20*time.Second)
			n := start(t, c)
			put(t, ctx, n)
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			c.WALDir = filepath.Join(testenv.ShortDir(t), "wal")
			_, err := node.Start(t.Context(), c)
			p, ok := errors.AsType[*node.Error](err)
			if !ok || !strings.Contains(p.What, "WALDir is "+c.WALDir) {
				t.Fatalf("err = %v", err)
			}
			if !strings.HasPrefix(p.Do, "unset WALDir") || strings.Contains(p.Do, "peer snapshot restore kept-") != (c.Join == nil) {
				t.Fatal(p.Do)
			}
			if c.Join != nil { // no other voter has its data
				c.WALDir = ""
			} else if kept, err := node.Reset(c); err != nil {
				t.Fatal(err)
			} else if _, err := node.Restore(ctx, c, filepath.Base(kept)); err != nil {
				t.Fatal(err)
			}
			r, err := start(t, c).Etcd().Get(ctx, "k")
			if err != nil || len(r.Kvs) != 1 {
				t.Errorf("after the advice: %v, %v", r, err)
			}
		})
	}
}

// Whenever Start is cancelled, it leaks no files and no goroutines. TestMain checks the latter.
func TestCancelledStartLeavesNothing(t *testing.T) {
	testenv.Long(t)
	tmp := testenv.ShortDir(t)
	t.Setenv("TMPDIR", tmp)
	cut := 0
	for i := range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*time.Millisecond)
		n, err := node.Start(ctx, node.Config{EtcdConfig: noFsync})
		cancel()
		if err != nil {
			cut++
			continue
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 || cut == 0 {
		t.Errorf("%d cancelled starts left %v, %v", cut, left, err)
	}
}
