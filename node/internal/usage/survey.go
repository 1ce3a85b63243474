// Package usage finds out who has filled the database.
package usage

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
)

const (
	pollInterval    = 2 * time.Second  // whether the database is full
	recountInterval = 10 * time.Minute // while it stays full, and its size is stable

	keyBatchSize   = 10_000
	valueBatchSize = 16 // few, since each may have megabytes
)

// A Survey knows the largest users of a full database. The zero value is ready to use.
type Survey struct {
	largest atomic.Value // a string
}

// Largest names the largest users, as the end of a sentence. It returns "" if no recent count exists.
func (s *Survey) Largest() string {
	text, _ := s.largest.Load().(string)
	return text
}

// Run counts the data of the node's own member, until ctx is done. A count reads all of it. So Run counts only while
// the database is full, and for a tenth of the time at most.
func (s *Survey) Run(ctx context.Context, member func() *embed.Member, log *slog.Logger) {
	var counted time.Time
	var size int64 // the bytes in use at that time
	for wait.Sleep(ctx, pollInterval) {
		m := member()
		if m == nil {
			continue
		}
		status := m.Status()
		change := max(status.DBInUse-size, size-status.DBInUse)
		if time.Since(counted) < recountInterval && change < size/8 {
			continue
		}
		if !slices.Contains(status.Alarms, "NOSPACE") {
			s.largest.Store("")
			counted = time.Time{}
			continue
		}
		began := time.Now()
		if all, err := count(ctx, m.Client()); err != nil {
			log.Debug("database usage could not be measured", "err", err)
		} else {
			s.largest.Store(all.largest())
			log.Warn("the database is full" + s.Largest())
			counted = began
			size = status.DBInUse
		}
		wait.Sleep(ctx, min(9*time.Since(began), recountInterval))
	}
}

// count reads all keys. It pins no revision, since a full database is compacted every few seconds.
func count(ctx context.Context, kv clientv3.KV) (tally, error) {
	all := tally{}
	for from := "\x00"; ; {
		page, err := kv.Get(ctx, from, clientv3.WithFromKey(), clientv3.WithLimit(keyBatchSize), clientv3.WithKeysOnly(), clientv3.WithSerializable())
		if err != nil {
			return nil, err
		}
		for keys := range slices.Chunk(page.Kvs, valueBatchSize) {
			end := string(keys[len(keys)-1].Key) + "\x00"
			batch, err := kv.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(valueBatchSize), clientv3.WithSerializable())
			if err != nil {
				return nil, err
			}
			for _, pair := range batch.Kvs {
				all.add(string(pair.Key), len(pair.Value))
			}
			from = end
		}
		if !page.More {
			return all, nil
		}
	}
}
