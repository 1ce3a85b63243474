package recipes_test

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/recipes"
)

// newCluster is a second server, without data, to which processes move: to them, their cluster was recreated.
type newCluster struct {
	w *world
	m *embed.Member
}

func (w *world) newCluster(dir string) newCluster {
	for range 100 { // a higher revision distinguishes the old cluster
		must(w.m.Client().Put(w.ctx, "x", ""))
	}
	m := must(embed.StartVirtual(w.ctx, embed.Config{Name: "anew", Dir: dir}))
	<-m.Ready()
	w.close = append(w.close, func() { m.Stop(context.Background()) })
	return newCluster{w, m}
}

// process returns a client that uses the old cluster until move is called.
func (n newCluster) process(ttl time.Duration) (c *recipes.Client, move func()) {
	at, f := &clusterSwitch{}, newFaults()
	n.m.NewClient(embed.Seam{ // only captures the new member's clients
		KV:      func(k pb.KVClient) pb.KVClient { at.kv = k; return k },
		Lease:   func(l pb.LeaseClient) pb.LeaseClient { at.lease = l; return l },
		Watcher: func(w clientv3.Watcher) clientv3.Watcher { at.watcher = w; return w },
	})
	seam := f.seam()
	c = must(recipes.New(n.w.m.NewClient(embed.Seam{
		KV:      func(k pb.KVClient) pb.KVClient { return seam.KV(switchingKV{k, at}) },
		Lease:   func(l pb.LeaseClient) pb.LeaseClient { return seam.Lease(switchingLease{l, at}) },
		Watcher: func(w clientv3.Watcher) clientv3.Watcher { return seam.Watcher(switchingWatcher{w, at}) },
	}), recipes.Options{CloseEtcd: true, TTL: ttl}))
	n.w.close = append([]func(){func() { c.Close(context.Background()) }}, n.w.close...) // before the member stops
	return c, func() { at.moved.Store(true); f.loseWatches() }
}

// A clusterSwitch redirects a client to another member.
type clusterSwitch struct {
	moved   atomic.Bool
	kv      pb.KVClient
	lease   pb.LeaseClient
	watcher clientv3.Watcher
}

func choose[T any](m *clusterSwitch, old, replacement T) T {
	if m.moved.Load() {
		return replacement
	}
	return old
}

type switchingKV struct {
	pb.KVClient
	m *clusterSwitch
}

func (k switchingKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	return choose(k.m, k.KVClient, k.m.kv).Range(ctx, in, o...)
}

func (k switchingKV) Txn(ctx context.Context, in *pb.TxnRequest, o ...grpc.CallOption) (*pb.TxnResponse, error) {
	return choose(k.m, k.KVClient, k.m.kv).Txn(ctx, in, o...)
}

type switchingLease struct {
	pb.LeaseClient
	m *clusterSwitch
}

func (l switchingLease) LeaseGrant(ctx context.Context, in *pb.LeaseGrantRequest, o ...grpc.CallOption) (*pb.LeaseGrantResponse, error) {
	return choose(l.m, l.LeaseClient, l.m.lease).LeaseGrant(ctx, in, o...)
}

func (l switchingLease) LeaseRevoke(ctx context.Context, in *pb.LeaseRevokeRequest, o ...grpc.CallOption) (*pb.LeaseRevokeResponse, error) {
	return choose(l.m, l.LeaseClient, l.m.lease).LeaseRevoke(ctx, in, o...)
}

func (l switchingLease) LeaseKeepAlive(ctx context.Context, o ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return choose(l.m, l.LeaseClient, l.m.lease).LeaseKeepAlive(ctx, o...)
}

type switchingWatcher struct {
	clientv3.Watcher
	m *clusterSwitch
}

func (w switchingWatcher) Watch(ctx context.Context, key string, o ...clientv3.OpOption) clientv3.WatchChan {
	return choose(w.m, w.Watcher, w.m.watcher).Watch(ctx, key, o...)
}
