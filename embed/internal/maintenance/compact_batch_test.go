package maintenance

import (
	"testing"
	"time"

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
