package clientslot

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// maintenanceLoop periodically requests progress for each watch, so that it can resume after a compaction.
func (u *Uplink) maintenanceLoop() {
	for wait.Sleep(u.ctx, idleCheckInterval) {
		u.streams.closeIdle()
		u.watches.requestAllProgress(u.ctx)
	}
}

// failbackLoop periodically checks whether the preferred member is healthy again. Otherwise all nodes would end up on
// the one member that never failed. The interval has jitter, so that nodes do not all move at once.
func (u *Uplink) failbackLoop() {
	for wait.Sleep(u.ctx, failbackInterval/2+rand.N(failbackInterval)) {
		ctx, cancel := context.WithTimeout(u.ctx, dialTimeout)
		u.members.Return(ctx, func(c net.Conn) bool { return probeConn(ctx, c) })
		cancel()
	}
}

// countingWatcher knows whether watches are open. clientv3 has one stream for watches that require a leader and one for
// the rest. A progress request would open such a stream even if the stream had no watches.
type countingWatcher struct {
	clientv3.Watcher
	plain, requireLeader atomic.Int64
}

func (w *countingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	open := &w.plain
	if inprocess.RequiresLeader(ctx) {
		open = &w.requireLeader
	}
	open.Add(1)
	context.AfterFunc(ctx, func() { open.Add(-1) })
	return w.Watcher.Watch(ctx, key, opts...)
}

func (w *countingWatcher) requestAllProgress(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if w.plain.Load() > 0 {
		w.RequestProgress(ctx)
	}
	if w.requireLeader.Load() > 0 {
		w.RequestProgress(clientv3.WithRequireLeader(ctx))
	}
}
