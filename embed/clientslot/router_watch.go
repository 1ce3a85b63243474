package clientslot

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// routerWatcher opens each watch on the router's current target. If the router has no target, the watch is registered
// once there is one. A watch resumes on the next target, after its last delivered event. For a local member that stops,
// see [Slot.ResumeWatchesUntil].
type routerWatcher struct {
	router   *Slot
	closing  chan struct{}
	mu       sync.Mutex     // orders the start of goroutines and Close
	waiting  sync.WaitGroup // goroutines of watches that are not on this process's own member
	progress atomic.Bool    // RequestProgress has been called
}

// A mover is a member's watcher whose watches can go on elsewhere. After Move, each watch of
// WatchMovable calls its heir. The heir gets the watch's channel, and the first revision that was not
// delivered.
type mover interface {
	WatchMovable(ctx context.Context, key string, opts []clientv3.OpOption, heir func(out chan clientv3.WatchResponse, next int64)) clientv3.WatchChan
	Move()
	Stopped() bool
	ClusterID() uint64
}

// Watch implements clientv3.Watcher.
func (w *routerWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if w.isClosing() {
		return closedWatch()
	}
	o := w.router.now()
	if o != nil && !o.isRemote {
		return w.watchLocal(ctx, o, key, opts)
	}
	f := w.newFollowing(key, opts, make(chan clientv3.WatchResponse))
	if f.next != 0 {
		f.era = w.router.era.now()
	}
	var in *leg
	if o != nil {
		in = f.open(ctx, o) // the watch is registered when this call returns
	}
	f.start(ctx, in)
	return f.out
}

// watchLocal opens a watch on this process's member. Until Dismiss, no goroutine stands in between.
func (w *routerWatcher) watchLocal(ctx context.Context, o *target, key string, opts []clientv3.OpOption) clientv3.WatchChan {
	m, ok := o.calls.Watcher.(mover)
	if !ok {
		return o.calls.Watcher.Watch(ctx, key, opts...)
	}
	opts = slices.Clone(opts)
	era := w.router.era.now()
	return m.WatchMovable(ctx, key, opts, func(out chan clientv3.WatchResponse, next int64) {
		f := w.newFollowing(key, opts, out)
		f.era = era
		f.cluster = m.ClusterID()
		f.interrupted = m.Stopped()
		if next != inprocess.Unopened {
			f.next = next
			f.created = false
		}
		f.start(ctx, nil)
	})
}

func (w *routerWatcher) newFollowing(key string, opts []clientv3.OpOption, out chan clientv3.WatchResponse) *following {
	op := clientv3.OpWatch(key, opts...)
	return &following{w: w, key: key, opts: opts, out: out, next: op.Rev(), created: op.IsCreatedNotify(), progress: op.IsProgressNotify()}
}

func (w *routerWatcher) isClosing() bool {
	select {
	case <-w.closing:
		return true
	default:
		return false
	}
}

// following is a watch that may resume on another target.
type following struct {
	w        *routerWatcher
	key      string
	opts     []clientv3.OpOption
	out      chan clientv3.WatchResponse
	next     int64 // the first revision that was not delivered; 0 means only future events
	created  bool  // the caller still waits for the created response
	progress bool  // the caller wants progress responses

	era         context.Context // ends with the data that next refers to; nil while next refers to none
	cluster     uint64          // the ID of the cluster that next refers to; 0 if unknown
	interrupted bool            // the previous target was a member, and has stopped
}

// A leg is the part of a watch's life on one target.
type leg struct {
	by  *target
	in  clientv3.WatchChan
	ctx context.Context // also ends with the era, and with the remote quorum if the watch requires a leader
	end func()

	moved chan int64 // gets the next revision when the local member has let the watch go
}

// open opens the watch on a target, after its last delivered event.
func (f *following) open(ctx context.Context, o *target) *leg {
	if f.era == nil {
		f.era = f.w.router.era.now()
	}
	l := &leg{by: o, ctx: ctx, end: func() {}}
	opts := append(slices.Clip(f.opts), clientv3.WithCreatedNotify(), clientv3.WithRev(f.next))
	if m, ok := o.calls.Watcher.(mover); ok {
		l.ctx, l.end = wait.MergeCancel(ctx, f.era)
		l.moved = make(chan int64, 1)
		l.in = m.WatchMovable(l.ctx, f.key, opts, func(out chan clientv3.WatchResponse, next int64) {
			l.moved <- next
			close(out)
		})
		return l
	}
	if o.isRemote {
		current, end := ctx, l.end
		if inprocess.RequiresLeader(ctx) {
			current, end = o.remote.whileCurrent(ctx)
		}
		both, endBoth := wait.MergeCancel(current, f.era)
		l.ctx, l.end = both, func() { endBoth(); end() }
	}
	l.in = o.calls.Watcher.Watch(l.ctx, f.key, opts...)
	return l
}

// start delivers the watch's responses from one target after the other, beginning with l unless that is nil.
func (f *following) start(ctx context.Context, l *leg) {
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	if f.w.isClosing() {
		close(f.out)
		return
	}
	f.w.waiting.Go(func() {
		defer close(f.out)
		for ; ; l = nil {
			if l == nil {
				o, last := f.awaitTarget(ctx)
				if o == nil {
					f.sendLast(ctx, last)
					return
				}
				l = f.open(ctx, o)
			}
			resumes := f.follow(ctx, l)
			f.interrupted = l.by.stopped()
			l.end()
			if !resumes {
				return
			}
		}
	})
}

// follow delivers the responses from one target until they end, and reports whether the watch resumes on the next one.
func (f *following) follow(ctx context.Context, l *leg) bool {
	for {
		var r clientv3.WatchResponse
		var open bool
		// The member behind an unused remote connection may die unnoticed. So the watch comes back at once, if it knows
		// where to resume.
		var returned <-chan struct{}
		if f.next != 0 {
			returned = l.by.returned
		}
		select {
		case r, open = <-l.in:
		case <-returned:
			return true
		case <-f.w.closing:
			return false
		}
		switch ended := !open || r.Err() != nil; {
		case ctx.Err() != nil:
			return false
		case f.era != nil && f.era.Err() != nil:
			r = *historyReplaced()
		case f.changedCluster(r):
			r = *historyReplaced()
		case !ended:
		case l.by.isRemote && l.by.calls.Life.Err() != nil: // the remote connection was closed
			return true
		case l.ctx.Err() != nil && f.w.router.now() != l.by: // the quorum of a former target does not count
			return true
		case l.ctx.Err() != nil:
			r = clientv3.WatchResponse{Header: &pb.ResponseHeader{}, Canceled: true, CancelReason: rpctypes.ErrNoLeader.Error()}
		case !open && len(l.moved) > 0:
			f.next = max(f.next, <-l.moved)
			return true
		case !open:
			return false
		}
		f.w.router.seen.note(l.by, r.Header.GetRevision())
		if !f.wanted(&r) {
			continue
		}
		select {
		case f.out <- r:
		case <-ctx.Done():
			return false
		case <-f.w.closing:
			return false
		}
		if r.Err() != nil {
			return false
		}
	}
}

// wanted records the position of the watch, and reports whether the caller should get r.
// After a reconnect, clientv3 may repeat events that were already delivered.
func (f *following) wanted(r *clientv3.WatchResponse) bool {
	if r.Err() != nil {
		return true
	}
	told := slices.IndexFunc(r.Events, func(e *clientv3.Event) bool { return e.Kv.ModRevision >= f.next })
	switch {
	case told >= 0:
		r.Events = r.Events[told:]
		f.next = r.Events[len(r.Events)-1].Kv.ModRevision + 1
		return true
	case len(r.Events) > 0:
		return false
	case r.Created:
		if f.next == 0 {
			f.next = r.Header.Revision + 1
		}
		tell := f.created
		f.created = false
		return tell
	}
	f.next = max(f.next, r.Header.Revision+1)
	return f.progress || f.w.progress.Load()
}

// RequestProgress implements clientv3.Watcher. If the router has no target, it waits for one.
func (w *routerWatcher) RequestProgress(ctx context.Context) error {
	o, err := w.router.wait(ctx)
	if err != nil {
		return err
	}
	w.progress.Store(true)
	return o.calls.Watcher.RequestProgress(ctx)
}

// Close waits for the watches that are not on the local member. The member ends
// its own watches, so it must stop first.
func (w *routerWatcher) Close() error {
	w.mu.Lock()
	if !w.isClosing() {
		close(w.closing)
	}
	w.mu.Unlock()
	w.waiting.Wait()
	return nil
}

func closedWatch() clientv3.WatchChan {
	c := make(chan clientv3.WatchResponse)
	close(c)
	return c
}
