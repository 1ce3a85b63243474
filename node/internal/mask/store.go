package mask

import (
	"context"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/internal/tableform"
	"github.com/quorate/quorate/node/internal/kinds"
)

const (
	readTimeout = time.Second
	retryDelay  = 5 * time.Second // after a failed read, so that a long list does not wait for each of its names
)

// A Store finds out what to hide by serializable reads, so it needs no quorum. What it cannot read is hidden.
type Store struct {
	Etcd func() *clientv3.Client

	tables   sync.Map // the names of known tables; events outlast a table's rows
	failedAt atomic.Pointer[time.Time]
	running  atomic.Pointer[reconcilers]
}

// Mask returns a mask for secret settings, which also hides rows' keys unless showRows is set. Those who may see
// the keys may also read secrets, so for them a failed read hides nothing.
func (s *Store) Mask(showRows bool) Mask {
	if showRows {
		return Mask{IsSecret: s.isKnownSecret}
	}
	return Mask{IsTable: s.isTable, IsSecret: s.isSecret, store: s}
}

func (s *Store) isSecret(setting string) bool {
	secret, known := s.exists(secretMarkKey(setting))
	return secret || !known
}

func (s *Store) isKnownSecret(setting string) bool {
	secret, _ := s.exists(secretMarkKey(setting))
	return secret
}

func secretMarkKey(setting string) string {
	return settingform.SecretMarkKey(settingform.CurrentRoot + url.PathEscape(setting) + "/now")
}

func (s *Store) isTable(escapedService, table string) bool {
	if escapedService == "topic" { // a subscriber holds the lock topic/NAME/SUBSCRIBER
		if isService, known := s.exists(servicePrefix(escapedService), clientv3.WithPrefix()); known && !isService {
			return false
		}
	}
	if _, ok := s.tables.Load(table); ok {
		return true
	}
	if isRow, _ := s.mayBeRow(serviceTable{escapedService, table}, 0); isRow { // a restore may have removed the table
		s.tables.Store(table, true)
		return true
	}
	found, known := s.exists(tableform.RecordRoot + table)
	if known && !found { // rows that no transaction has written leave no record
		found, known = s.exists(servicePrefix(escapedService), clientv3.WithPrefix())
		if found {
			found, known = s.exists(tableform.RowPrefix(table), clientv3.WithPrefix())
		}
	}
	if found {
		s.tables.Store(table, true)
	}
	return found || !known
}

func servicePrefix(escaped string) string {
	return kinds.Root + kinds.Services.Keys + "/" + escaped + "/"
}

func (s *Store) exists(key string, opts ...clientv3.OpOption) (found, known bool) {
	if at := s.failedAt.Load(); at != nil && time.Since(*at) < retryDelay {
		return false, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	got, err := s.Etcd().Get(ctx, key, append(opts, clientv3.WithCountOnly(), clientv3.WithSerializable())...)
	if err != nil {
		s.failedAt.Store(new(time.Now()))
		return false, false
	}
	return got.Count > 0, true
}
