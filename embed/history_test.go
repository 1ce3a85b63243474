package embed_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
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
	stopped, err := embed.Inspect(cfg)
	if err != nil || stopped.Committed != stopped.LastIndex || len(stopped.Marks.Brief()) != 4 || len(running.Marks) != 5 {
		t.Fatalf("%+v, %v; it ran with %+v", stopped, err, running)
	}
	for _, k := range append(running.Marks, stopped.Marks.Brief()[:3]...) {
		if !slices.Contains(stopped.Marks, k) || !slices.Contains(running.Marks, k) {
			t.Errorf("%v: it ran with %v, and the files have %v", k, running.Marks, stopped.Marks)
		}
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
