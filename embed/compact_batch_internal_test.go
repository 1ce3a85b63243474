package embed

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

func TestCompactionBatchFollowsRecordSizes(t *testing.T) {
	configured := mvcc.StoreConfig{CompactionBatchLimit: 10_000, CompactionSleepInterval: 50 * time.Millisecond}
	for name, tt := range map[string]struct{ small, large, want int }{
		"empty":                {0, 0, 10_000},
		"full of small values": {2_400_000, 0, 10_000},
		"a few large values":   {100_000, 1000, 10_000},
		"full of large values": {0, 15_360, 256},
		"full of both":         {100_000, 14_750, 478},
	} {
		const smallSize, largeSize = 200, 32 << 10
		s := batchSizer{budget: batchBudget(int64(tt.small*smallSize+tt.large*largeSize), 512<<20)}
		for range tt.small {
			s.add(smallSize)
		}
		for range tt.large {
			s.add(largeSize)
		}
		if got := s.adjust(configured); got.CompactionBatchLimit != tt.want {
			t.Errorf("%s: got %+v, want batches of %d", name, got, tt.want)
		}
	}
}

func TestCompactionStaysBelowQuota(t *testing.T) {
	const quota = 24 << 20
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		m, err := StartVirtual(ctx, Config{Name: "v", Dir: dir, QuotaBytes: quota})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Stop(ctx)
		<-m.Ready()
		for i := range 600 {
			if _, err := m.Client().Put(ctx, fmt.Sprint(i%2, "/", i), strings.Repeat("x", 30_000)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3 * pollInterval)
		deleted, err := m.Client().Delete(ctx, "1/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Client().Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		if size := m.srv.Backend().Size(); size >= quota {
			t.Errorf("the file has grown to %d MiB", size>>20)
		}
	})
}
