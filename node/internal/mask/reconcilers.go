package mask

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/kinds"
)

// reconcilersTTL limits how long a result is reused, since revisions may fall when the data is replaced.
const reconcilersTTL = time.Second

// reconcilers are the services and tables whose locks were those of rows at one revision.
type reconcilers struct {
	pairs    map[serviceTable]bool
	fences   map[int64]bool // of all claims
	revision int64          // 0 if the read has failed
	readAt   time.Time
}

// A serviceTable is the beginning of the name of a row's lock. The service is escaped.
type serviceTable struct{ service, table string }

// mayBeRow reports whether a claim with that fence may be on a row. known is false if the store does not tell, as when
// the claim has ended, maybe with its reconciler.
func (s *Store) mayBeRow(pair serviceTable, fence int64) (isRow, known bool) {
	r := s.running.Load()
	if r == nil || time.Since(r.readAt) > reconcilersTTL || (r.revision != 0 && fence > r.revision) {
		r = s.fetchReconcilers()
		s.running.Store(r)
	}
	return r.pairs[pair], r.fences[fence]
}

func (s *Store) fetchReconcilers() *reconcilers {
	servicesRoot, locksRoot := kinds.Root+kinds.Services.Keys+"/", kinds.Root+kinds.Locks.Keys+"/"
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	all := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithSerializable()}
	got, err := s.Etcd().Txn(ctx).Then(clientv3.OpGet(servicesRoot, all...), clientv3.OpGet(locksRoot, all...)).Commit()
	if err != nil {
		return &reconcilers{readAt: time.Now()}
	}
	r := &reconcilers{pairs: map[serviceTable]bool{}, fences: map[int64]bool{}, revision: got.Header.Revision, readAt: time.Now()}
	type instance struct{ service, id string }
	registered := map[instance]bool{}
	for _, kv := range got.Responses[0].GetResponseRange().Kvs {
		var record struct {
			ID     string   `json:"id"`
			Tables []string `json:"tables"`
		}
		_ = json.Unmarshal(kv.Value, &record) // what is no instance has no tables
		service, _, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), servicesRoot), "/")
		registered[instance{service, record.ID}] = true
		for _, table := range record.Tables {
			r.pairs[serviceTable{service, table}] = true
		}
	}
	// Work that is slow to return keeps its lock after its instance has gone.
	for _, kv := range got.Responses[1].GetResponseRange().Kvs {
		r.fences[kv.CreateRevision] = true
		var claim struct {
			Instance string `json:"instance"`
		}
		_ = json.Unmarshal(kv.Value, &claim) // a claim of etcdctl has no value
		escaped, _, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), locksRoot), "/")
		name, _ := url.PathUnescape(escaped)
		if pair, ok := splitLockName(name); ok && claim.Instance != "" && !registered[instance{pair.service, claim.Instance}] {
			r.pairs[pair] = true
		}
	}
	return r
}
