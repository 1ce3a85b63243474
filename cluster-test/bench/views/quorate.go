//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

const (
	quorate   = "Quorate"
	tableName = "cameras"
)

// A feed stands for the server, since the peers have none. It delivers given rows and events.
type feed struct {
	clientv3.KV
	clientv3.Watcher
	clientv3.Maintenance
	rows      []write
	responses chan clientv3.WatchResponse
	revision  atomic.Int64
}

func (f *feed) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{Revision: f.revision.Load(), MemberId: 1}
}

func (f *feed) keyValue(w write) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: []byte(tableName + "/" + w.key), Value: bytes.Clone(w.value), ModRevision: f.revision.Load()}
}

func (f *feed) Get(_ context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if clientv3.OpGet(key, opts...).IsSerializable() {
		return nil, errors.New("there is nothing to preload")
	}
	r := &clientv3.GetResponse{Header: f.header()}
	if key == tableName+"/" {
		for _, w := range f.rows {
			r.Kvs = append(r.Kvs, f.keyValue(w))
		}
	}
	return r, nil
}

func (f *feed) Watch(context.Context, string, ...clientv3.OpOption) clientv3.WatchChan {
	f.responses <- clientv3.WatchResponse{Header: f.header(), Created: true}
	return f.responses
}

func (f *feed) Status(context.Context, string) (*clientv3.StatusResponse, error) {
	return &clientv3.StatusResponse{Header: f.header(), Version: version.Version}, nil
}

// A fedTable is a table of Quorate on a feed.
type fedTable[T any] struct {
	shape[T]
	feed     *feed
	table    *recipes.Table[T]
	bySite   *recipes.Index[T, string, time.Time]
	bySerial *recipes.Index[T, string, string]
	nextView func() (recipes.View[T], error, bool)
}

func newFedTable[T any](ctx context.Context, s shape[T]) *fedTable[T] {
	f, etcd := &feed{responses: make(chan clientv3.WatchResponse, 1)}, clientv3.NewCtxClient(ctx)
	f.revision.Store(1)
	etcd.KV, etcd.Watcher, etcd.Maintenance = f, f, f
	t := &fedTable[T]{shape: s, feed: f}
	t.table = recipes.NewTable[T](must(recipes.New(etcd)), tableName)
	t.bySite = recipes.NewIndex(func(row T, add func(string, time.Time)) { c := s.camera(&row); add(c.Site, c.Added) })
	t.bySerial = recipes.NewIndex(func(row T, add func(string, string)) { add(s.camera(&row).Serial, "") })
	t.nextView, _ = iter.Pull2(t.table.Watch(ctx)) // it lasts as long as the process
	return t
}

// send delivers a write, and returns the view that has it.
func (t *fedTable[T]) send(w write) recipes.View[T] {
	revision := t.feed.revision.Add(1)
	t.feed.responses <- clientv3.WatchResponse{Header: t.feed.header(), Events: []*clientv3.Event{{Kv: t.feed.keyValue(w)}}}
	for {
		if view, err, _ := t.nextView(); must(view, err).Fresh().Revision == revision {
			return view
		}
	}
}

// updateIndexes queries both indexes, which makes them follow the view.
func (t *fedTable[T]) updateIndexes(view recipes.View[T]) {
	must(view.Find(t.bySite, "").Count())
	must(view.Find(t.bySerial, "").Count())
}

func (t *fedTable[T]) newestOf(view recipes.View[T], site string) int {
	return len(must(view.Find(t.bySite, site).List(recipes.PageOptions{Max: pageRows, Reverse: true})).Rows)
}

func (t *fedTable[T]) store(ctx context.Context) store {
	var got T
	return store{
		load: func(writes []write) {
			t.feed.rows = writes
			t.updateIndexes(t.table.View(ctx))
		},
		get: func(key string) int {
			got, _, _ = t.table.CachedView(ctx).Get(key)
			return t.camera(&got).FPS
		},
		page:  func(site string) int { return t.newestOf(t.table.CachedView(ctx), site) },
		apply: func(w write) { t.updateIndexes(t.send(w)) },
	}
}
