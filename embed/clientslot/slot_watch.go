package clientslot

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// slotWatcher opens each watch on the slot's current occupant. If the slot is empty, the
// watch is registered once there is an occupant. A watch on the local member ends with
// that member. A watch on an [Uplink] resumes on the next occupant, after its last
// delivered event.
type slotWatcher struct {
	slot     *Slot
	closing  chan struct{}
	once     sync.Once
	waiting  sync.WaitGroup // goroutines of watches that are not on this process's own member
	progress atomic.Bool    // RequestProgress has been called
}

// Watch implements clientv3.Watcher.
func (w *slotWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if w.isClosing() {
		return closedWatch()
	}
	o := w.slot.now()
	if o != nil && !o.far {
		return o.calls.Watcher.Watch(ctx, key, opts...)
	}
	op := clientv3.OpWatch(key, opts...)
	f := &following{w: w, out: make(chan clientv3.WatchResponse), next: op.Rev(), created: op.IsCreatedNotify(), progress: op.IsProgressNotify()}
	opts = append(slices.Clip(opts), clientv3.WithCreatedNotify())
	var in clientv3.WatchChan
	if o != nil {
		in = o.calls.Watcher.Watch(ctx, key, opts...) // the watch is registered when this call returns
	}
	w.waiting.Go(func() {
		defer close(f.out)
		for {
			if in == nil {
				var err error
				if o, err = w.slot.wait(ctx); err != nil || w.isClosing() {
					return
				}
				in = o.calls.Watcher.Watch(ctx, key, append(slices.Clip(opts), clientv3.WithRev(f.next))...)
			}
			if !f.follow(ctx, o, in) || !o.far || o.calls.Life.Err() == nil {
				return
			}
			in = nil
		}
	})
	return f.out
}

func (w *slotWatcher) isClosing() bool {
	select {
	case <-w.closing:
		return true
	default:
		return false
	}
}

// following is a watch that may resume on another occupant.
type following struct {
	w        *slotWatcher
	out      chan clientv3.WatchResponse
	next     int64 // the first revision that was not delivered; 0 means only future events
	created  bool  // the caller still waits for the created response
	progress bool  // the caller wants progress responses
}

// follow delivers the responses from one occupant until they end, and reports whether the watch
// may resume.
func (f *following) follow(ctx context.Context, by *occupant, in clientv3.WatchChan) bool {
	for {
		var r clientv3.WatchResponse
		var open bool
		select {
		case r, open = <-in:
		case <-f.w.closing:
			return false
		}
		if !open || by.far && r.Err() != nil && by.calls.Life.Err() != nil { // the uplink was closed
			return ctx.Err() == nil
		}
		f.w.slot.seen.note(by, r.Header.GetRevision())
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

// RequestProgress implements clientv3.Watcher. If the slot is empty, it waits for
// an occupant.
func (w *slotWatcher) RequestProgress(ctx context.Context) error {
	o, err := w.slot.wait(ctx)
	if err != nil {
		return err
	}
	w.progress.Store(true)
	return o.calls.Watcher.RequestProgress(ctx)
}

// Close waits for the watches that are not on the local member. The member ends
// its own watches, so it must stop first.
func (w *slotWatcher) Close() error {
	w.once.Do(func() { close(w.closing) })
	w.waiting.Wait()
	return nil
}

func closedWatch() clientv3.WatchChan {
	c := make(chan clientv3.WatchResponse)
	close(c)
	return c
}
