package embed_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
)

// A running member reports the same marks as its files, including the first entry of each term.
func TestHistory(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	var running memberdir.Directory
	for range 2 {
		m := startReady(t, cfg)
		for i := range 5 {
			if _, err := m.Client().Put(t.Context(), "k", fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "the last entry has a mark", func() bool {
			running, _ = m.History([]uint64{5, 1000})
			return slices.ContainsFunc(running.Marks, func(k memberdir.Mark) bool { return k.Index == running.LastIndex && k.Sum != 0 })
		})
		if err := m.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	stopped, err := embed.Look(cfg)
	if err != nil || stopped.Committed != stopped.LastIndex || len(stopped.Marks.Brief()) != 4 || len(running.Marks) != 5 {
		t.Fatalf("%+v, %v; it ran with %+v", stopped, err, running)
	}
	for _, k := range append(running.Marks, stopped.Marks.Brief()[:3]...) {
		if !slices.Contains(stopped.Marks, k) || !slices.Contains(running.Marks, k) {
			t.Errorf("%v: it ran with %v, and the files have %v", k, running.Marks, stopped.Marks)
		}
	}
}

// A member restarts, and no entry follows its last local snapshot. It still reports what it has committed, and
// calls BeforeCopy when the leader's snapshot arrives.
func TestHistoryEndsAtSnapshot(t *testing.T) {
	testenv.Long(t)
	if raceDetector {
		t.Skip("etcd replaces its alarm list without a lock when it installs a raft snapshot")
	}
	t.Parallel()
	var configs []embed.Config
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 1, 1 }
		configs = append(configs, *c)
	})
	put := func(m *embed.Member) {
		eventually(t, "a write succeeds", func() bool {
			_, err := m.Client().Put(t.Context(), "k", "v")
			return err == nil
		})
	}
	var last uint64
	eventually(t, "the log ends at a snapshot", func() bool {
		put(ms[0])
		time.Sleep(100 * time.Millisecond)
		last = ms[0].Status().Applied
		saved, _ := filepath.Glob(filepath.Join(configs[0].Dir, "member", "snap", fmt.Sprintf("*-%016x.snap", last)))
		return saved != nil
	})
	if err := ms[0].Abandon(t.Context()); err != nil { // Stop could transfer leadership, which adds an entry
		t.Fatal(err)
	}
	for range 20 {
		put(leader(t, ms[1:]))
	}
	called := make(chan struct{})
	signal := sync.OnceFunc(func() { close(called) })
	configs[0].BeforeCopy = func(ctx context.Context) {
		signal()
		<-ctx.Done()
	}
	m := start(t, configs[0])
	waitFor(t, "BeforeCopy is called", called)
	if log, _ := m.History(nil); log.Committed < last || len(log.Marks) == 0 {
		t.Errorf("the history is %+v, want one with a mark, and committed up to %d", log, last)
	}
}

func TestYoungLogHasSnapshot(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	eventually(t, "raft has a snapshot to send", m.HasSnapshot)
}

// The checksum covers every key at the given revision, regardless of later changes.
func TestSum(t *testing.T) {
	t.Parallel()
	sumOf := func(last string, compact bool) uint64 {
		m, ctx := startReady(t, fastConfig(t)), t.Context()
		c := m.Client()
		for batch := range 11 { // more keys and bytes than one batch reads
			var puts []clientv3.Op
			for i := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("k", batch, "/", i), strings.Repeat("v", 5000)))
			}
			if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
				t.Fatal(err)
			}
		}
		r, err := c.Put(ctx, "z", last)
		if err == nil && compact {
			_, err = c.Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical())
		}
		if err == nil {
			_, err = c.Put(ctx, "z", fmt.Sprint(compact))
		}
		if err != nil {
			t.Fatal(err)
		}
		sum, witness, err := m.Sum(ctx, r.Header.Revision)
		if err != nil || !witness {
			t.Fatalf("witness %t: %v", witness, err)
		}
		return sum
	}
	if a, compacted, other := sumOf("a", false), sumOf("a", true), sumOf("b", false); a != compacted || a == other {
		t.Errorf("%x, compacted %x, with another value %x", a, compacted, other)
	}
}
