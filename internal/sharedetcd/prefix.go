package sharedetcd

import (
	"bytes"
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// DetectPrefix calls found once, during the first request in which a wrapper of c.KV has put a prefix before root. It
// does nothing unless c is shared. Call it before c is used.
func DetectPrefix(c *clientv3.Client, root string, found func(prefix string)) {
	if s := stateOf(c); s != nil {
		s.watcher = c.Watcher
		c.KV = &detector{KV: c.KV, client: c, state: s, root: []byte(root), found: found}
	}
}

// A detector lies below the program's wrappers, and inspects the keys that they pass on. So it needs to know none of
// their types.
type detector struct {
	clientv3.KV
	client *clientv3.Client
	state  *state
	root   []byte
	found  func(prefix string)
}

func (d *detector) active() bool {
	return d.state.prefix.Load() == nil && d.client.KV != clientv3.KV(d)
}

func (d *detector) inspect(ops ...clientv3.Op) {
	for _, op := range ops {
		if op.IsTxn() {
			_, nested, _ := op.Txn()
			d.inspect(nested...)
			continue
		}
		before, _, hasRoot := bytes.Cut(op.KeyBytes(), d.root)
		if !hasRoot || len(before) == 0 {
			continue
		}
		prefix := string(before)
		first := d.state.prefix.CompareAndSwap(nil, &prefix)
		if first {
			d.found(prefix)
		}
	}
}

func (d *detector) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if d.active() {
		d.inspect(clientv3.OpGet(key))
	}
	return d.KV.Get(ctx, key, opts...)
}

func (d *detector) Do(ctx context.Context, op clientv3.Op) (clientv3.OpResponse, error) {
	if d.active() {
		d.inspect(op)
	}
	return d.KV.Do(ctx, op)
}

func (d *detector) Txn(ctx context.Context) clientv3.Txn {
	if d.active() {
		return inspectedTxn{d.KV.Txn(ctx), d}
	}
	return d.KV.Txn(ctx)
}

type inspectedTxn struct {
	clientv3.Txn
	detector *detector
}

func (t inspectedTxn) If(conditions ...clientv3.Cmp) clientv3.Txn {
	return inspectedTxn{t.Txn.If(conditions...), t.detector}
}

func (t inspectedTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	t.detector.inspect(ops...)
	return t.Txn.Then(ops...)
}
