package setting

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// History returns the retained versions, newest first: the current one, and up to 20 earlier ones. Invalid versions
// are omitted.
func (s *Setting[T]) History(ctx context.Context) ([]Version[T], error) {
	kvs, err := s.fetchHistory(ctx)
	if err != nil {
		return nil, err
	}
	all := []Version[T]{}
	for _, kv := range kvs {
		if v, err := s.decodeVersion(kv.Value); err == nil {
			all = append(all, v)
		}
	}
	return all, nil
}

// fetchHistory reads all versions from the cluster, the newest first.
func (s *Setting[T]) fetchHistory(ctx context.Context) (all []*mvccpb.KeyValue, err error) {
	if s.err != nil {
		return nil, s.err
	}
	err = retryRequest(ctx, s.c, fmt.Sprintf("read the versions of setting %q", s.name), func(ctx context.Context) error {
		r, err := s.c.Etcd().Txn(ctx).Then(clientv3.OpGet(s.key),
			clientv3.OpGet(s.historyPrefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))).Commit()
		if err == nil {
			all = slices.Concat(r.Responses[0].GetResponseRange().Kvs, r.Responses[1].GetResponseRange().Kvs)
		}
		return err
	})
	return all, err
}
