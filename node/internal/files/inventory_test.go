package files_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Two machines store files, and the third only votes.
func TestSoleReplicaBlocksRemoval(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.Cluster(t, 3, node.Config{}, node.Config{}, node.Config{Files: node.FilesConfig{Space: -1}})
	n1 := m.Node(0)
	n3 := m.Node(2)
	ctx := testContext(t)
	first := func(observer *node.Node) (member node.MemberStatus) {
		for _, x := range observer.Status().Members {
			if x.ID == n1.Status().ID {
				member = x
			}
		}
		return member
	}
	put(t, n1, "one")
	eventually(t, "n1 may be stopped", func() bool { return first(n1).SafeToStop && first(n3).SafeToStop })

	must(t, m.Node(1).Close())
	eventually(t, "n2 is not listed", func() bool { return len(info(t, n1).Machines) == 1 })
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if v, err := n1.Files("x").Put(short, dirWithText(t, "two")); err == nil {
		t.Fatalf("with one copy: %+v", v)
	}
	put(t, n1, "two", recipes.PutOptions{Copies: 1})

	// n2 is replaced by a machine that cannot write files.
	m.Wipe(1)
	blocker := filepath.Join(m.Config(1).DataDir, "files", "x")
	must(t, os.MkdirAll(filepath.Dir(blocker), 0o700))
	must(t, os.WriteFile(blocker, nil, 0o600))
	n2 := m.Restart(1)
	eventually(t, "all know who has the only copy", func() bool {
		return strings.Contains(first(n2).Needed, "only copy of the files x") && !first(n1).SafeToStop && strings.Contains(first(n3).Needed, "only copy")
	})
	eventually(t, "n2 says what it lacks", func() bool {
		short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		err := n2.Settled(short)
		if err == nil {
			t.Fatal("n2 is settled without the files")
		}
		return strings.Contains(err.Error(), "only one machine has the files x")
	})
	must(t, m.Node(m.Add(node.Config{Files: node.FilesConfig{Space: -1}})).Settled(ctx))
	var refusal *node.Error
	if err := n1.Leave(ctx); !errors.As(err, &refusal) || refusal.Code != "files-only-copy" {
		t.Fatalf("n1 leaves with the only copy: %v", err)
	}

	must(t, os.Remove(blocker))
	must(t, n2.Settled(ctx))
	if readText(current(n2)) != "two" {
		t.Fatal("n2 is settled without the files")
	}
	eventually(t, "n1 may be stopped", func() bool { return first(n3).SafeToStop })
}

// A machine is wiped, and comes back at once without free space. The keys of its previous node still list the files.
func TestWipedCopyDoesNotCount(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.Cluster(t, 3, node.Config{Voters: 1, Files: node.FilesConfig{Space: -1}}, node.Config{Voters: 1}, node.Config{Voters: 1})
	ctx := testContext(t)
	wiped := 1
	holder := m.Node(2)
	if slices.ContainsFunc(m.Node(1).Status().Members, func(x node.MemberStatus) bool { return x.Self && x.Role == "voter" }) {
		wiped, holder = 2, m.Node(1)
	}
	put(t, holder, "one")
	m.Kill(wiped)
	m.Wipe(wiped)
	blocker := filepath.Join(m.Config(wiped).DataDir, "files", "x")
	must(t, os.MkdirAll(filepath.Dir(blocker), 0o700))
	must(t, os.WriteFile(blocker, nil, 0o600))
	n := m.Restart(wiped)
	eventually(t, "the new node says what it lacks", func() bool {
		short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		err := n.Settled(short)
		if err == nil {
			t.Fatal("it is settled, though only one machine has the files")
		}
		return strings.Contains(err.Error(), "only one machine has the files x")
	})
}

// All builds have the same mtime and size, so the node must advance the mtime to invalidate HTTP caches.
func TestFilesMtimesIncrease(t *testing.T) {
	t.Parallel()
	n, ctx := nodetest.New(t), testContext(t)
	f := n.Files("x")
	built := func(text string) string {
		dir := dirWithText(t, text)
		must(t, os.Chtimes(filepath.Join(dir, "f"), time.Time{}, time.Unix(0, 0)))
		return dir
	}
	var last time.Time
	later := func(v recipes.FilesVersion, err error) {
		t.Helper()
		must(t, err)
		fi, err := os.Stat(filepath.Join(v.Dir, "f"))
		must(t, err)
		if !fi.ModTime().After(last) {
			t.Fatalf("version %d has the time %v, after %v", v.Number, fi.ModTime(), last)
		}
		last = fi.ModTime()
	}
	later(f.Put(ctx, built("1")))
	later(f.Put(ctx, built("2")))
	later(f.Rollback(ctx))
	later(f.Put(ctx, built("3")))
	must(t, f.Remove(ctx))
	later(f.Put(ctx, built("4")))

	// Two puts begin from one version, and wait for their turn.
	_, err := n.Etcd().Put(ctx, filekeys.PendingKey("x"), "another put")
	must(t, err)
	lists := func() int {
		all, _ := filepath.Glob(filepath.Join(n.DataDir(), "files/x/*.list"))
		return len(all)
	}
	eventually(t, "the removed versions go", func() bool { return lists() == 1 })
	done := make(chan error, 2)
	for _, dir := range []string{built("5"), built("6")} {
		go func() { _, err := f.Put(ctx, dir); done <- err }()
	}
	eventually(t, "both are copied", func() bool { return lists() == 3 })
	_, err = n.Etcd().Delete(ctx, filekeys.PendingKey("x"))
	must(t, errors.Join(err, <-done, <-done))
	last = last.Add(time.Second)
	later(info(t, n).FilesVersion, nil)
}
