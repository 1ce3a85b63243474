package router

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/internal/wait"
)

// maintenanceLoop periodically requests progress for each watch, so that it can resume after a compaction.
func (rc *Remote) maintenanceLoop() {
	for wait.Sleep(rc.ctx, idleCheckInterval) {
		rc.streams.closeIdle()
		rc.watches.requestAllProgress(rc.ctx)
	}
}

// failbackLoop periodically checks whether the preferred member is healthy again. Otherwise all nodes would end up on
// the one member that never failed. The interval has jitter, so that nodes do not all move at once.
func (rc *Remote) failbackLoop() {
	for wait.Sleep(rc.ctx, failbackInterval/2+rand.N(failbackInterval)) {
		ctx, cancel := context.WithTimeout(rc.ctx, dialTimeout)
		rc.members.Return(ctx, func(c net.Conn) bool { return probeConn(ctx, c) })
		rc.failBackWrites(ctx)
		cancel()
	}
}

// failBackWrites replaces a connection to the leader that no longer needs its fallback address.
func (rc *Remote) failBackWrites(ctx context.Context) {
	if socket := rc.leaderSocket.Load(); socket != nil {
		if c, ok := (*socket).(fallbackConn); ok && c.CanFailBack(ctx) {
			rc.redialLeader(socket, failbackDrainTimeout)
		}
	}
}

// A fallbackConn is a connection of Members.Lead that may have been made at a second address of its member.
type fallbackConn interface {
	CanFailBack(context.Context) bool // whether a new connection would use the first address
}

// countingWatcher knows which streams have open watches. clientv3 has one stream for each distinct outgoing metadata. A
// progress request would open a stream without watches, and nothing would close it.
type countingWatcher struct {
	clientv3.Watcher

	mu      sync.Mutex
	streams map[string]*streamWatches // by streamKey
}

type streamWatches struct {
	md   metadata.MD // nil if there is none
	open int
}

func streamKey(ctx context.Context) (string, metadata.MD) {
	md, _ := metadata.FromOutgoingContext(ctx)
	return fmt.Sprint(map[string][]string(md)), md
}

func (w *countingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	w.count(ctx, 1)
	context.AfterFunc(ctx, func() { w.count(ctx, -1) })
	return w.Watcher.Watch(ctx, key, opts...)
}

// count adds n to the watches on the stream of ctx, and returns their number.
func (w *countingWatcher) count(ctx context.Context, n int) int {
	key, md := streamKey(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	s := cmp.Or(w.streams[key], &streamWatches{md: md})
	s.open += n
	w.streams[key] = s
	if s.open == 0 {
		delete(w.streams, key)
	}
	return s.open
}

func (w *countingWatcher) RequestProgress(ctx context.Context) error {
	if w.count(ctx, 0) == 0 {
		return ctx.Err()
	}
	return w.Watcher.RequestProgress(ctx)
}

func (w *countingWatcher) requestAllProgress(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	w.mu.Lock()
	streams := slices.Collect(maps.Values(w.streams))
	w.mu.Unlock()
	for _, s := range streams {
		if s.md == nil {
			w.RequestProgress(ctx)
		} else {
			w.RequestProgress(metadata.NewOutgoingContext(ctx, s.md))
		}
	}
}
