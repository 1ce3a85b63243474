package embed

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// A defragmentation waits for a snapshot before it takes any of etcd's locks, so reads and writes continue; and vice
// versa.
func TestSnapshotAndDefragExcludeEachOther(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := StartVirtual(t.Context(), Config{Name: "v", Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		<-m.Ready()
		ctx := t.Context()
		c, err := m.gates.Defrag.BeginSnapshot(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		defragDone := make(chan error, 1)
		go func() {
			_, err := m.client.Defragment(ctx, "")
			defragDone <- err
		}()
		time.Sleep(time.Minute)
		select {
		case err := <-defragDone:
			t.Error("defragmented during a snapshot:", err)
		default:
		}
		if _, err := m.client.Put(ctx, "k", "v"); err != nil {
			t.Error("a write while a defragmentation waits for a snapshot:", err)
		}
		c.End()
		if err := <-defragDone; err != nil {
			t.Error(err)
		}
		end, err := m.gates.Defrag.Begin(ctx)
		if err != nil {
			t.Fatal(err)
		}
		short, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if _, err := m.SaveSnapshot(short, filepath.Join(dir, "s")); !errors.Is(err, context.DeadlineExceeded) {
			t.Error("a snapshot during defragmentation:", err)
		}
		end()
		if _, err := m.SaveSnapshot(ctx, filepath.Join(dir, "s")); err != nil {
			t.Error(err)
		}
		if err := m.Stop(ctx); err != nil {
			t.Error(err)
		}
	})
}

// A snapshot is no longer throttled once the database grows, since that could reach its quota.
func TestGrewTooMuch(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		was, now, quota int64
		want            bool
	}{
		{100 * mib, 100 * mib, 512 * mib, false},
		{100 * mib, 120 * mib, 512 * mib, false},
		{100 * mib, 130 * mib, 512 * mib, true},
		{500 * mib, 502 * mib, 512 * mib, true},
		{500 * mib, 510 * mib, 4096 * mib, false},
		{100 * mib, 90 * mib, 512 * mib, false},
		{100 * mib, 101 * mib, -1, false},
		{100 * mib, 110 * mib, -1, true},
	} {
		if got := grewTooMuch(c.was, c.now, c.quota); got != c.want {
			t.Errorf("from %d to %d MiB of %d: %v", c.was/mib, c.now/mib, c.quota/mib, got)
		}
	}
}
