package inprocess

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// The watches of a lagging or partitioned member move to other members. A watch keeps its channel, and its resumeFunc
// writes to that channel from then on. So a watch that never moves pays nothing.

// A resumeFunc continues a watch at revision next, and eventually closes out. It must not block.
type resumeFunc = func(out chan clientv3.WatchResponse, next int64)

// moveTimeout is how long an idle watch waits for the store's progress response.
const moveTimeout = time.Second

// WatchMovable is like Watch, but hands the watch to resume at Move, and when the server stops.
func (w *watcher) WatchMovable(ctx context.Context, key string, opts []clientv3.OpOption, resume resumeFunc) clientv3.WatchChan {
	return w.watch(ctx, key, opts, resume)
}

// Move hands all watches of WatchMovable to their resume functions.
func (w *watcher) Move() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for wt := range w.watches {
		if wt.resume != nil {
			wt.cancel(causeMoved)
		}
	}
}

// Unopened is the revision that a resumeFunc gets for a watch that the server could no longer open.
const Unopened = -1

func resumeUnopened(resume resumeFunc) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse, 1)
	resume(out, Unopened)
	return out
}

// Stopped reports whether the watcher accepts no more watches.
func (w *watcher) Stopped() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.closed || w.stopCause != 0
}

// ClusterID returns the ID of the cluster whose revisions the watches deliver.
func (w *watcher) ClusterID() uint64 { return uint64(w.server.Cluster().ID()) }

// deliver is like send, and updates nextRev.
func (wt *watch) deliver(r clientv3.WatchResponse) bool {
	n := len(r.Events)
	if n == 0 {
		wt.nextRev = max(wt.nextRev, r.Header.Revision+1)
		return wt.send(r)
	}
	first := r.Events[0].Kv.ModRevision
	last := r.Events[n-1].Kv.ModRevision
	if !wt.send(r) {
		wt.nextRev, wt.dropped = first, true
		return false
	}
	wt.nextRev = last + 1
	return true
}

// move calls resume. An idle watch first requests progress, because the revision of its last event may be compacted.
// A store that is blocked on its disk delays the move by moveTimeout at most.
func (wt *watch) move() {
	if !wt.dropped && (wt.w.died == nil || !wt.w.died()) {
		var wg sync.WaitGroup
		defer wg.Wait()
		requested := make(chan struct{})
		wg.Go(func() {
			defer close(requested)
			wt.sendProgressRequest()
		})
		wt.awaitProgress(requested)
	}
	wt.resume(wt.out, wt.nextRev)
}

// awaitProgress reads the response to a progress request, if any. A watch at a future revision gets none.
func (wt *watch) awaitProgress(requested <-chan struct{}) {
	t := time.NewTimer(moveTimeout)
	defer t.Stop()
	select {
	case <-requested:
	case <-t.C:
	}
	select {
	case r := <-wt.stream.Chan():
		mvcc.ReportEventReceived(len(r.Events))
		switch {
		case r.WatchID != wt.id || r.CompactRevision != 0:
		case len(r.Events) > 0:
			wt.nextRev = r.Events[0].Kv.ModRevision
		default:
			wt.nextRev = max(wt.nextRev, r.Revision+1)
		}
	default:
	}
}
