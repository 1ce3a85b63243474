package inprocess

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/quorate/quorate/internal/bounds"
)

// cloneResponse returns the consumer's own copy of r. The store gives the same KeyValue to all watchers, and the bytes
// of a key are those in its index. A consumer that modified them would corrupt the index and the events of other
// watchers.
func (wt *watch) cloneResponse(r mvcc.WatchResponse) clientv3.WatchResponse {
	out := clientv3.WatchResponse{Header: wt.w.header(r.Revision)}
	if len(r.Events) == 0 {
		return out
	}
	out.Events = make([]*clientv3.Event, len(r.Events))
	shared := bounds.SharedFromContext(wt.ctx)
	for i, e := range r.Events {
		if shared != nil {
			out.Events[i] = shared.Event(e, wt.prevKV && !v3rpc.IsCreateEvent(e), wt.previousKV)
			continue
		}
		c := copyEvent(e)
		if wt.prevKV && !v3rpc.IsCreateEvent(e) {
			c.PrevKv = wt.previousKV(e.Kv)
		}
		out.Events[i] = c
	}
	return out
}

// previousKV returns the version of the key before kv. If that has been compacted, it returns nil, as etcd does.
func (wt *watch) previousKV(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	// Do not use the watch's context: a cancelled read would look like a missing value.
	r, err := wt.w.server.Watchable().Range(context.Background(), kv.Key, nil, mvcc.RangeOptions{Rev: kv.ModRevision - 1})
	if err != nil || len(r.KVs) == 0 {
		return nil
	}
	return r.KVs[0] // decoded for us, shared with nobody
}

// copyEvent copies e, without its PrevKv, with two allocations.
func copyEvent(e *mvccpb.Event) *mvccpb.Event {
	var c struct {
		event mvccpb.Event
		kv    mvccpb.KeyValue
	}
	k, v := len(e.Kv.Key), len(e.Kv.Value)
	b := make([]byte, k+v)
	copy(b, e.Kv.Key)
	copy(b[k:], e.Kv.Value)
	c.kv.Key = b[:k:k] // an append to the key must not overwrite the value
	if v > 0 {
		c.kv.Value = b[k:]
	}
	c.kv.CreateRevision = e.Kv.CreateRevision
	c.kv.ModRevision = e.Kv.ModRevision
	c.kv.Version = e.Kv.Version
	c.kv.Lease = e.Kv.Lease
	c.event.Type = e.Type
	c.event.Kv = &c.kv
	return &c.event
}

// watchRange returns op's range in the store's form. A nil end means a single key. An empty end means key and all later
// keys.
func watchRange(op clientv3.Op) (key, end []byte) {
	key, end = op.KeyBytes(), op.RangeBytes()
	if len(key) == 0 {
		key = []byte{0} // the smallest key; the store has no empty key
	}
	switch {
	case len(end) == 0:
		end = nil
	case len(end) == 1 && end[0] == 0:
		end = []byte{}
	}
	return key, end
}

// filters returns the filters that drop the events op does not want.
func filters(op clientv3.Op) (f []mvcc.FilterFunc) {
	if op.IsFilterPut() {
		f = append(f, func(e *mvccpb.Event) bool { return e.Type == mvccpb.Event_PUT })
	}
	if op.IsFilterDelete() {
		f = append(f, func(e *mvccpb.Event) bool { return e.Type == mvccpb.Event_DELETE })
	}
	return f
}
