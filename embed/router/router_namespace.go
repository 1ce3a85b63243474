package router

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// Close on a clientv3/namespace watcher closes the underlying watcher and waits for its watches to end. Each of these
// watches checks for the Close whenever it gets a response. All users of a router share one watcher, which cannot tell
// which namespace called Close. So after a Close, every namespace watch gets a few empty responses. The watches of the
// closed namespace end when they get such a response. Other watches must accept such a response at any time anyway.

// Watch implements clientv3.Watcher.
func (w *sharedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if !etcdpatch.CalledByNamespace("Watch") {
		return w.Watcher.Watch(ctx, key, opts...)
	}
	from := w.Watcher.Watch(ctx, key, append(slices.Clip(opts), clientv3.WithCreatedNotify())...) // see progressAfter
	out := make(chan clientv3.WatchResponse)
	go w.forward(ctx, clientv3.OpWatch(key, opts...), from, out, w.whenNamespaceCloses())
	return out
}

// Close leaves the watches of other users open. It lets a closed namespace end its own watches.
func (w *sharedWatcher) Close() error {
	if etcdpatch.CalledByNamespace("Close") {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.namespaceClosed.Broadcast()
	}
	return nil
}

// closeWakeups is how many empty responses a watch gets after a Close. One is not enough: if a consumer reads at that
// moment, the watch may deliver the response and miss the Close.
const closeWakeups = 40

// forward forwards the responses of a namespace's watch, and adds the empty responses after a Close.
func (w *sharedWatcher) forward(ctx context.Context, op clientv3.Op, from clientv3.WatchChan, out chan<- clientv3.WatchResponse, closed <-chan struct{}) {
	defer close(out)
	last := clientv3.WatchResponse{Header: &pb.ResponseHeader{}}
	var wakeup <-chan time.Time
	delay, left := time.Millisecond, 0
	for {
		var r clientv3.WatchResponse
		ok := true
		select {
		case r, ok = <-from:
			last.Header = progressAfter(r, op.Rev())
			if r.Created && r.Err() == nil && !op.IsCreatedNotify() {
				continue
			}
		case <-closed:
			closed = w.whenNamespaceCloses()
			delay, left = time.Millisecond, closeWakeups
			wakeup = time.After(delay)
			continue
		case <-wakeup:
			r = last
			left--
			if left > 0 {
				delay = min(2*delay, time.Second)
				wakeup = time.After(delay)
			}
		}
		if !ok {
			return
		}
		select {
		case out <- r:
		case <-ctx.Done():
			return
		case <-w.ctx.Done():
			return
		}
	}
}

// progressAfter returns the header of an empty response that follows r. Consumers take such a response for progress, so
// its revision must not be above an event that is still to come. start is the watch's first revision, or 0.
func progressAfter(r clientv3.WatchResponse, start int64) *pb.ResponseHeader {
	h := &pb.ResponseHeader{ClusterId: r.Header.GetClusterId(), MemberId: r.Header.GetMemberId(), RaftTerm: r.Header.GetRaftTerm(), Revision: r.Header.GetRevision()}
	switch {
	case len(r.Events) > 0:
		h.Revision = r.Events[len(r.Events)-1].Kv.ModRevision
	case r.Created && start > 0:
		h.Revision = min(h.Revision, start-1)
	}
	return h
}

func (w *sharedWatcher) whenNamespaceCloses() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.namespaceClosed.Changed()
}
