//go:build full

package files

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// NewEtcd is set by the external tests, which may import nodetest.
var NewEtcd func(*testing.T) *clientv3.Client

// A pausedReplicator runs no background work, like a suspended process.
type pausedReplicator struct {
	*Replicator
	t *testing.T
}

func newPausedReplicator(t *testing.T) pausedReplicator {
	rep := New(t.Context(), Config{ID: func() string { return "self" }, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Event: func(_, _ string) {}})
	rep.etcd = NewEtcd(t)
	return pausedReplicator{rep, t}
}

func (s pausedReplicator) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// set writes a key, and returns its revision. The node of these tests stores no files.
func (s pausedReplicator) set(key, value string) int64 {
	r, err := s.etcd.Put(s.t.Context(), key, value)
	s.must(err)
	return r.Header.Revision
}

// Any change between the read and the commit makes the commit fail.
func TestCommitConditions(t *testing.T) {
	t.Parallel()
	s := newPausedReplicator(t)
	for _, changed := range []string{filekeys.PendingKey("x"), filekeys.CurrentKey("x"), filekeys.InventoryKey("other", "x"), "guard", "nothing"} {
		guard := clientv3.Compare(clientv3.ModRevision("guard"), "=", s.set("guard", ""))
		p := &put{
			Replicator: s.Replicator,
			name:       "x",
			terms:      filekeys.Terms{Guard: &guard},
			record:     filekeys.Record{V: 1, Sum: strings.Repeat("a", 64), Put: "mine"},
		}
		current, pending := record{revision: s.set(filekeys.CurrentKey("x"), "")}, record{revision: s.set(filekeys.PendingKey("x"), "")}
		s.view.inventories["x"] = map[string]inventoryRecord{}
		for _, node := range []string{"self", "other"} {
			s.view.machines[node] = filekeys.Machine{}
			s.view.inventories["x"][node] = inventoryRecord{filekeys.Inventory{Sums: []string{p.record.Sum}}, s.set(filekeys.InventoryKey(node, "x"), "")}
		}
		_, copies, _ := p.countReplicas(nil, nil)
		s.set(changed, "")
		if _, ok, err := p.commit(t.Context(), current, pending, copies); p.unconfirmed == 0 && (err != nil || ok != (changed == "nothing")) {
			t.Errorf("%s has changed, and the version is committed: %t (%v)", changed, ok, err)
		}
	}
}

func TestPutAwaitsDiscoveredNodes(t *testing.T) {
	t.Parallel()
	p := &put{
		Replicator: New(t.Context(), Config{ID: func() string { return "self" }}),
		name:       "x",
		discovery:  discovery{first: time.Now().Add(time.Hour), awaited: []string{"slow", "dead"}},
	}
	p.view.machines["self"] = filekeys.Machine{}
	p.view.inventories["x"] = map[string]inventoryRecord{"self": {Inventory: filekeys.Inventory{Sums: []string{""}}}}
	if got, _, _ := p.countReplicas(map[string]string{"slow": "address"}, nil); got != (replicaCount{complete: 1, pending: 1}) {
		t.Errorf("%+v", got)
	}
}

// A machine that was paused removes no version that has become current meanwhile.
func TestWithdrawalConditions(t *testing.T) {
	t.Parallel()
	s := newPausedReplicator(t)
	var sums []string
	for _, text := range []string{"counts soon", "counts"} {
		dir := t.TempDir()
		s.must(os.WriteFile(filepath.Join(dir, "f"), []byte(text), 0o600))
		src, err := store.Walk(t.Context(), dir)
		s.must(err)
		imported, err := s.store.ImportDir(t.Context(), "x", src, store.Base{})
		s.must(err)
		imported.Release()
		sums = append(sums, imported.Sum)
	}
	lease, err := s.etcd.Grant(t.Context(), 3600)
	s.must(err)
	r := reconciler{Replicator: s.Replicator, roundEpoch: s.epoch, lease: lease.ID, written: map[string]lastWrite{}}
	seen := keys{current: record{filekeys.Record{V: 1, Number: 1, Sum: sums[1]}, s.set(filekeys.CurrentKey("x"), "")}}
	r.updateLink("x", seen.current)
	r.updateLink("x", record{Record: filekeys.Record{V: 1, Number: 2, Sum: strings.Repeat("a", 64)}})
	if s.store.Current("x").Number != 1 {
		t.Fatal("the link names a version that is not here")
	}
	revision := s.set(filekeys.CurrentKey("x"), "")
	r.advertiseAndPrune("x", seen)
	if !s.store.IsComplete("x", sums[0]) {
		t.Fatal("it has removed a version by an outdated view")
	}
	for seen.current.revision = revision; !r.advertiseAndPrune("x", seen); {
	}
	s.work.Wait()
	if s.store.IsComplete("x", sums[0]) {
		t.Error("it keeps a version that nobody needs")
	}
}

// A machine that gets no lease, since its disk is full, still frees the space of a removed name.
func TestRemovalNeedsNoLease(t *testing.T) {
	t.Parallel()
	s := newPausedReplicator(t)
	s.RPC = func() string { return "" }
	dir := t.TempDir()
	s.must(os.WriteFile(filepath.Join(dir, "f"), []byte("large"), 0o600))
	src, err := store.Walk(t.Context(), dir)
	s.must(err)
	imported, err := s.store.ImportDir(t.Context(), "x", src, store.Base{})
	s.must(err)
	imported.Release()
	s.view.names["x"] = keys{current: record{filekeys.Record{V: 1, Number: 2, Deleted: true}, s.set(filekeys.CurrentKey("x"), "")}}
	s.view.filesRev, s.view.inventoryRev = 1, 1
	r := reconciler{Replicator: s.Replicator}
	r.reconcile()
	s.work.Wait()
	if len(s.store.Names()) > 0 {
		t.Error("the files are still there")
	}
}

// A version arrives after the symlinks were updated. Settled must not return before programs can read that version.
func TestLinkPrecedesInventory(t *testing.T) {
	t.Parallel()
	s := newPausedReplicator(t)
	dir := t.TempDir()
	s.must(os.WriteFile(filepath.Join(dir, "f"), []byte("late"), 0o600))
	copyInto := func(to *store.Store) (sum string) {
		src, err := store.Walk(t.Context(), dir)
		s.must(err)
		imported, err := to.ImportDir(t.Context(), "x", src, store.Base{})
		s.must(err)
		imported.Release()
		return imported.Sum
	}
	sum := copyInto(store.New(store.Config{Dir: t.TempDir()}))
	s.view.names["x"] = keys{current: record{filekeys.Record{V: 1, Number: 1, Sum: sum}, 1}}
	s.view.filesRev, s.view.inventoryRev = 1, 1
	s.RPC = func() string { // reconcile calls this between updating the symlinks and the inventory
		s.work.Wait() // the round's own fetch finds no source
		copyInto(s.store)
		return ""
	}
	r := reconciler{Replicator: s.Replicator}
	r.reconcile()
	if !s.inventory.complete[version{"x", sum}] {
		t.Fatalf("the version has not arrived during the round: %+v", s.inventory)
	}
	if text, err := os.ReadFile(filepath.Join(s.cfg.Dir, "x/current/f")); string(text) != "late" {
		t.Errorf("the inventory has the version, but the link leads to %q (%v)", text, err)
	}
}

// Exchange cancels a put, and the keys of the previous cluster do not change the files that it has moved in.
func TestExchange(t *testing.T) {
	t.Parallel()
	s := newPausedReplicator(t)
	s.RPC = func() string { return "" }
	close(s.started)
	dir, other := t.TempDir(), store.New(store.Config{Dir: t.TempDir()})
	s.must(os.WriteFile(filepath.Join(dir, "f"), []byte("brought"), 0o600))
	src, err := store.Walk(t.Context(), dir)
	s.must(err)
	imported, err := other.ImportDir(t.Context(), "x", src, store.Base{})
	s.must(err)
	ended := make(chan error, 1)
	go func() { _, err := s.Put(t.Context(), "y", dir, filekeys.Terms{}); ended <- err }()
	<-s.needed
	s.must(s.Exchange(func() error {
		return os.Rename(filepath.Dir(other.Dir("x", imported.Sum)), filepath.Join(s.cfg.Dir, "x"))
	}))
	if err := <-ended; !errors.Is(err, recipes.ErrClosed) {
		t.Errorf("the put: %v", err)
	}
	s.view.names["x"] = keys{current: record{Record: filekeys.Record{V: 1, Number: 2, Deleted: true, Put: "of the former cluster"}}}
	s.view.filesRev, s.view.inventoryRev = 1, 1
	r := reconciler{Replicator: s.Replicator}
	r.reconcile()
	if !s.store.IsComplete("x", imported.Sum) {
		t.Error("the files are unknown, or were removed")
	}
}

func TestImportConcurrencyLimit(t *testing.T) {
	t.Parallel()
	p := &put{Replicator: New(t.Context(), Config{})}
	for range maxConcurrentImports {
		p.importSem <- struct{}{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.wrapError(ctx, p.buildVersion(ctx, record{}, nil)); err == nil || !strings.Contains(err.Error(), "16 other puts") {
		t.Errorf("%v", err)
	}
}
