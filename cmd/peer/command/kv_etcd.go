package command

import (
	"context"
	"fmt"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// etcdCall is the context for the etcd requests of one command.
type etcdCall = context.Context

// withEtcd calls the function do on the node's etcd, bounded by --timeout. The parameter what names
// the operation in errors.
func (c *call) withEtcd(what string, do func(clientv3.KV, etcdCall) error) error {
	return c.withClient(what, func(ctx context.Context, client *recipes.Client) error { return do(client.Etcd(), ctx) })
}

// pages reads all keys with the prefix, one page at a time. All pages are read at the same revision.
func pages(ctx context.Context, kv clientv3.KV, prefix string, keysOnly bool) iter.Seq2[[]*mvccpb.KeyValue, error] {
	return func(yield func([]*mvccpb.KeyValue, error) bool) {
		from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
		if prefix == "" {
			from, end = "\x00", "\x00"
		}
		opts := []clientv3.OpOption{clientv3.WithRange(end), clientv3.WithLimit(pageSize)}
		if keysOnly {
			opts = append(opts, clientv3.WithKeysOnly())
		}
		for first := true; ; first = false {
			resp, err := kv.Get(ctx, from, opts...)
			if err != nil {
				yield(nil, fmt.Errorf("read from %q: %w", from, err))
				return
			}
			if !yield(resp.Kvs, nil) || !resp.More {
				return
			}
			if first { // read the later pages at the revision of the first
				opts = append(opts, clientv3.WithRev(resp.Header.Revision))
			}
			from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
		}
	}
}
