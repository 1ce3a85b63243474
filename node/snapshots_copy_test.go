package node_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// A backupTarget receives the nodes' snapshot copies.
type backupTarget struct {
	mu     sync.Mutex
	by     []string // the nodes, in the order of their copies
	newest int64    // revision
	faults map[string]func(context.Context) error
}

func (b *backupTarget) from(name string) func(context.Context, node.SnapshotInfo) error {
	return func(ctx context.Context, s node.SnapshotInfo) error {
		b.mu.Lock()
		fault := b.faults[name]
		b.mu.Unlock()
		if fault != nil {
			return fault(ctx)
		}
		read, err := node.CheckSnapshot(s.Path)
		if err == nil {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.by, b.newest = append(b.by, name), max(b.newest, read.Revision)
		}
		return err
	}
}

func (b *backupTarget) fail(name string, how func(context.Context) error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faults = map[string]func(context.Context) error{name: how}
}

// awaitBackup writes through n, and waits for a copy that has the write. It returns the node that made the last copy.
func (b *backupTarget) awaitBackup(t *testing.T, n *node.Node) (by string) {
	t.Helper()
	ctx := testContext(t, time.Minute)
	put(t, ctx, n)
	r, err := n.Etcd().Get(ctx, "k")
	for ; err != nil && ctx.Err() == nil; r, err = n.Etcd().Get(ctx, "k") {
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a copy has the write", n, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.newest < r.Kvs[0].ModRevision {
			return false
		}
		by = b.by[len(b.by)-1]
		return true
	})
	return by
}

func hasProblem(n *node.Node, code string) bool {
	return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == code })
}

func TestCopyFails(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	var v backupTarget
	n := start(t, node.Config{
		DataDir:      testenv.ShortDir(t),
		EtcdConfig:   noFsync,
		Snapshots:    node.Snapshots{Every: time.Millisecond},
		CopySnapshot: v.from("box"),
	})
	v.awaitBackup(t, n)
	v.fail("box", func(context.Context) error { return errors.New("no route to the vault") })
	store(t, n, "k", "2")
	awaitProblemText(t, n, "snapshot-copy-failed", "no route to the vault")
	v.fail("box", nil)
	v.awaitBackup(t, n)
	eventually(t, "the problem is gone", n, func() bool { return !hasProblem(n, "snapshot-copy-failed") })
}

// Only n2 and n3 have CopySnapshot. The copier role fails over when its holder fails or stops.
func TestOneMachineCopies(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	var v backupTarget
	nodes := map[string]*node.Node{}
	for i, cfg := range clusterConfigs(t, 3) {
		cfg.EtcdConfig, cfg.Snapshots.Every = noFsync, -1
		if i > 0 {
			cfg.Snapshots.Every, cfg.CopySnapshot = time.Millisecond, v.from(cfg.Name)
		}
		nodes[cfg.Name] = start(t, cfg)
	}
	n1, ctx := nodes["n1"], testContext(t, 3*time.Minute)
	named := func() (name string) {
		if r, err := n1.Etcd().Get(ctx, "/quorate/v1/sys/copier"); err == nil && len(r.Kvs) > 0 {
			for _, n := range nodes {
				if s := n.Status(); s.ID == string(r.Kvs[0].Value) {
					name = s.Name
				}
			}
		}
		return name
	}
	v.awaitBackup(t, n1)
	v.fail("n2", func(context.Context) error { return errors.New("no route to the vault") })
	if by := v.awaitBackup(t, n1); by != "n3" {
		t.Fatalf("%s has copied, though it cannot", by)
	}
	eventually(t, "n3 is the copier", n1, func() bool { return named() == "n3" })
	v.fail("n2", nil)
	if err := nodes["n3"].Close(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "n2 is the copier", n1, func() bool { return named() == "n2" })
	if by := v.awaitBackup(t, n1); by != "n2" {
		t.Errorf("%s has copied, though it is closed", by)
	}
}

// The advice for a failed copy is to save a snapshot. That has the same name if nothing was written.
func TestSaveCopiesAgain(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	var v backupTarget
	v.fail("box", func(context.Context) error { return errors.New("no route to the vault") })
	n := start(t, node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync, CopySnapshot: v.from("box")})
	save := func() {
		if _, err := n.SaveSnapshot(testContext(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	save()
	awaitProblemText(t, n, "snapshot-copy-failed", "no route to the vault")
	v.fail("box", nil)
	save()
	eventually(t, "the problem is gone", n, func() bool { return !hasProblem(n, "snapshot-copy-failed") })
}

// An empty mount point is on the disk of the data.
func TestCopiesOnOwnDisk(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	vault := testenv.ShortDir(t)
	n := start(t, node.Config{
		DataDir:      testenv.ShortDir(t),
		EtcdConfig:   noFsync,
		Snapshots:    node.Snapshots{Every: time.Millisecond},
		CopySnapshot: node.CopyInto(vault, 1),
	})
	last := ""
	for _, value := range []string{"1", "2"} {
		store(t, n, "k", value)
		eventually(t, "a newer copy is the only one", n, func() bool {
			all, _ := filepath.Glob(vault + "/*.db")
			if len(all) != 1 || all[0] <= last {
				return false
			}
			last = all[0]
			return true
		})
	}
	awaitProblemText(t, n, "snapshot-same-disk", vault)
}

// A copier whose calls hang neither fails nor stops. Another node takes over, and the cluster then becomes idle.
func TestIdleCopierIsReplaced(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	var v backupTarget
	var nodes []*node.Node
	for _, cfg := range clusterConfigs(t, 3) {
		cfg.EtcdConfig = noFsync
		cfg.Snapshots.Every = time.Millisecond
		cfg.CopySnapshot = v.from(cfg.Name)
		nodes = append(nodes, start(t, cfg))
	}
	first := v.awaitBackup(t, nodes[0])
	v.fail(first, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
	store(t, nodes[0], "k", "2")
	v.awaitBackup(t, nodes[0])
	eventually(t, "the mark is the last write, and covers all others", nodes[0], func() bool {
		newestFirst := clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
		r, err := nodes[0].Etcd().Get(testContext(t, time.Minute), "", clientv3.WithPrefix(), newestFirst)
		if err != nil || string(r.Kvs[0].Key) != "/quorate/v1/sys/copied" {
			return false
		}
		var copied int64
		fmt.Sscan(string(r.Kvs[0].Value), &copied)
		return r.Kvs[0].ModRevision == r.Header.Revision && copied >= r.Kvs[1].ModRevision
	})
}
