package router

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// routerWatcher opens each watch on the router's current target. If the router has no target, the watch is registered
// once there is one. A watch resumes on the next target, after its last delivered event. For a local member that stops,
// see [Router.ResumeWatchesUntil].
type routerWatcher struct {
	*watchGroup
	id       string      // distinguishes the client's watches from those of other clients; empty for the shared clients
	progress atomic.Bool // RequestProgress has been called
}

// A watchGroup is what all watchers of a router share.
type watchGroup struct {
	router     *Router
	closing    chan struct{}
	mu         sync.Mutex     // orders the start of goroutines and Close
	forwarders sync.WaitGroup // goroutines of watches that are not on this process's own member
	clients    atomic.Int64   // the last ID of a watcher
}

// newWatcher returns a watcher whose progress requests concern only its own watches.
func (g *watchGroup) newWatcher() *routerWatcher {
	return &routerWatcher{watchGroup: g, id: strconv.FormatInt(g.clients.Add(1), 10)}
}

// withScope marks ctx as this watcher's. A progress request reaches the watches with the same metadata.
func (w *routerWatcher) withScope(ctx context.Context) context.Context {
	if w.id == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "quorate-client", w.id)
}

// A movableWatcher is a member's watcher whose watches can resume elsewhere. After Move, each watch of WatchMovable
// calls resume with its channel and the first revision that was not delivered.
type movableWatcher interface {
	WatchMovable(ctx context.Context, key string, opts []clientv3.OpOption,
		resume func(out chan clientv3.WatchResponse, next int64)) clientv3.WatchChan
	Move()
	Stopped() bool
	ClusterID() uint64
}

// Watch implements clientv3.Watcher.
func (w *routerWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if w.isClosing() {
		return closedWatch()
	}
	ctx = w.withScope(ctx)
	dataEpoch := w.router.epoch.current() // before the target, so that a former target never gets a later epoch
	t := w.router.currentTarget()
	if t != nil && !t.isRemote {
		return w.watchLocal(ctx, dataEpoch, t, key, opts)
	}
	rw := w.newResumableWatch(key, opts, make(chan clientv3.WatchResponse))
	if rw.nextRev != 0 {
		rw.epoch = dataEpoch
	}
	var in *upstream
	if t != nil {
		in = rw.open(ctx, t) // the watch is registered when this call returns
	}
	rw.start(ctx, in)
	return rw.out
}

// watchLocal opens a watch on this process's member. It needs no forwarding goroutine until Dismiss.
func (w *routerWatcher) watchLocal(ctx, dataEpoch context.Context, t *target, key string, opts []clientv3.OpOption) clientv3.WatchChan {
	m, ok := t.calls.Watcher.(movableWatcher)
	if !ok {
		return t.calls.Watcher.Watch(ctx, key, opts...)
	}
	opts = slices.Clone(opts)
	return m.WatchMovable(ctx, key, opts, func(out chan clientv3.WatchResponse, next int64) {
		rw := w.newResumableWatch(key, opts, out)
		rw.epoch = dataEpoch
		rw.cluster = m.ClusterID()
		rw.interrupted = m.Stopped()
		if next != inprocess.Unopened {
			rw.nextRev = next
			rw.created = false
		}
		rw.start(ctx, nil)
	})
}

func (w *routerWatcher) newResumableWatch(key string, opts []clientv3.OpOption, out chan clientv3.WatchResponse) *resumableWatch {
	op := clientv3.OpWatch(key, opts...)
	return &resumableWatch{w: w, key: key, opts: opts, out: out, nextRev: op.Rev(), created: op.IsCreatedNotify(), progress: op.IsProgressNotify()}
}

func (w *routerWatcher) isClosing() bool { return wait.Closed(w.closing) }

// resumableWatch is a watch that may resume on another target.
type resumableWatch struct {
	w        *routerWatcher
	key      string
	opts     []clientv3.OpOption
	out      chan clientv3.WatchResponse
	nextRev  int64 // the first revision that was not delivered; 0 means only future events
	created  bool  // the caller still waits for the created response
	progress bool  // the caller wants progress responses

	epoch       context.Context // of the data that nextRev refers to; nil if it refers to none
	cluster     uint64          // the ID of the cluster that nextRev refers to; 0 if unknown
	interrupted bool            // the previous target was a member, and has stopped
	registered  func()          // ends its time among the pendingWatches
}

// An upstream is the watch on one target that feeds a resumableWatch.
type upstream struct {
	target *target
	in     clientv3.WatchChan
	ctx    context.Context // also cancelled with the epoch, and at a loss of the remote quorum if the watch requires a leader
	cancel func()

	moved chan int64 // gets the next revision when the local member has let the watch go
}

// open opens the watch on a target, after its last delivered event.
func (rw *resumableWatch) open(ctx context.Context, t *target) *upstream {
	if rw.epoch == nil {
		rw.epoch = rw.w.router.epoch.current()
	}
	up := &upstream{target: t, ctx: ctx, cancel: func() {}}
	opts := append(slices.Clip(rw.opts), clientv3.WithCreatedNotify(), clientv3.WithRev(rw.nextRev))
	if m, ok := t.calls.Watcher.(movableWatcher); ok {
		up.ctx, up.cancel = wait.MergeCancel(ctx, rw.epoch)
		up.moved = make(chan int64, 1)
		up.in = m.WatchMovable(up.ctx, rw.key, opts, func(out chan clientv3.WatchResponse, next int64) {
			up.moved <- next
			close(out)
		})
		return up
	}
	if t.isRemote {
		current, cancel := ctx, up.cancel
		if inprocess.RequiresLeader(ctx) {
			current, cancel = t.remote.withQuorum(ctx)
		}
		both, cancelBoth := wait.MergeCancel(current, rw.epoch)
		up.ctx = both
		up.cancel = func() { cancelBoth(); cancel() }
	}
	up.in = t.calls.Watcher.Watch(up.ctx, rw.key, opts...)
	return up
}

// start delivers the watch's responses from one target after the other, beginning with up unless that is nil.
func (rw *resumableWatch) start(ctx context.Context, up *upstream) {
	rw.w.mu.Lock()
	defer rw.w.mu.Unlock()
	if rw.w.isClosing() {
		close(rw.out)
		return
	}
	rw.registered = func() {}
	if up == nil && rw.nextRev == 0 {
		rw.registered = rw.w.router.pending.add()
	}
	rw.w.forwarders.Go(func() {
		defer close(rw.out)
		defer rw.registered()
		for ; ; up = nil {
			if up == nil {
				t, last := rw.awaitTarget(ctx)
				if t == nil {
					rw.registered()
					rw.sendLast(ctx, last)
					return
				}
				up = rw.open(ctx, t)
			}
			resumes := rw.forward(ctx, up)
			rw.interrupted = up.target.stopped()
			up.cancel()
			if !resumes {
				return
			}
		}
	})
}

// forward delivers the responses from one target until they end, and reports whether the watch resumes on the next one.
func (rw *resumableWatch) forward(ctx context.Context, up *upstream) bool {
	for {
		var r clientv3.WatchResponse
		var open bool
		// The member behind an unused remote connection may die unnoticed. So the watch comes back at once, if it knows
		// where to resume.
		var localSet <-chan struct{}
		if rw.nextRev != 0 {
			localSet = up.target.localSet
		}
		select {
		case r, open = <-up.in:
		case <-localSet:
			return true
		case <-rw.w.closing:
			return false
		}
		switch ended := !open || r.Err() != nil; {
		case ctx.Err() != nil:
			return false
		case rw.epoch != nil && rw.epoch.Err() != nil:
			r = *historyReplaced()
		case rw.changedCluster(r):
			r = *historyReplaced()
		case !ended:
		case up.target.isRemote && up.target.calls.Life.Err() != nil: // the remote connection was closed
			return true
		case up.ctx.Err() != nil && rw.w.router.currentTarget() != up.target: // the quorum of a former target does not count
			return true
		case up.ctx.Err() != nil:
			r = clientv3.WatchResponse{Header: &pb.ResponseHeader{}, Canceled: true, CancelReason: rpctypes.ErrNoLeader.Error()}
		case !open && len(up.moved) > 0:
			rw.nextRev = max(rw.nextRev, <-up.moved)
			return true
		case !open:
			return false
		}
		rw.registered()
		rw.w.router.seen.record(up.target, r.Header.GetRevision())
		if !rw.advance(&r) {
			continue
		}
		select {
		case rw.out <- r:
		case <-ctx.Done():
			return false
		case <-rw.w.closing:
			return false
		}
		if r.Err() != nil {
			return false
		}
	}
}

// advance records the position of the watch, and reports whether the caller should get r. After a reconnect, clientv3
// may repeat events that were already delivered.
func (rw *resumableWatch) advance(r *clientv3.WatchResponse) bool {
	if r.Err() != nil {
		return true
	}
	firstNew := slices.IndexFunc(r.Events, func(e *clientv3.Event) bool { return e.Kv.ModRevision >= rw.nextRev })
	switch {
	case firstNew >= 0:
		r.Events = r.Events[firstNew:]
		rw.nextRev = r.Events[len(r.Events)-1].Kv.ModRevision + 1
		return true
	case len(r.Events) > 0:
		return false
	case r.Created:
		if rw.nextRev == 0 {
			rw.nextRev = r.Header.Revision + 1
		}
		deliver := rw.created
		rw.created = false
		return deliver
	}
	rw.nextRev = max(rw.nextRev, r.Header.Revision+1)
	return rw.progress || rw.w.progress.Load()
}

// RequestProgress implements clientv3.Watcher. If the router has no target, it waits for one.
func (w *routerWatcher) RequestProgress(ctx context.Context) error {
	t, err := w.router.awaitTarget(ctx)
	if err != nil {
		return err
	}
	w.progress.Store(true)
	return t.calls.Watcher.RequestProgress(w.withScope(ctx))
}

// Close waits for the watches that are not on the local member. The member ends its own watches, so it must stop first.
func (w *routerWatcher) Close() error {
	w.mu.Lock()
	if !w.isClosing() {
		close(w.closing)
	}
	w.mu.Unlock()
	w.forwarders.Wait()
	return nil
}

func closedWatch() clientv3.WatchChan {
	c := make(chan clientv3.WatchResponse)
	close(c)
	return c
}
