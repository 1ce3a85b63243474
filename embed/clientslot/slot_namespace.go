package clientslot

import (
	"context"
	"runtime"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Closing what clientv3/namespace makes of a watcher closes the watcher below, waits until that has
// ended the watches, and looks whether it is closed itself whenever one of them says something. All
// users of a slot share one watcher, which cannot know whose Close it is. So each watch of a
// namespace then says that there is nothing new, a few times: those of the closed one end at that,
// and the others may get such a response at any time.

const namespaceWatcher = "go.etcd.io/etcd/client/v3/namespace.(*watcherPrefix)."

// ofNamespace tells whether that method of a namespace's watcher called the caller of this function.
func ofNamespace(method string) bool {
	var at [4]uintptr
	frames := runtime.CallersFrames(at[:runtime.Callers(3, at[:])])
	for {
		f, more := frames.Next()
		if strings.HasPrefix(f.Function, namespaceWatcher) {
			return f.Function == namespaceWatcher+method
		}
		if !more {
			return false
		}
	}
}

// Watch is clientv3.Watcher's.
func (w keptWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	from := w.Watcher.Watch(ctx, key, opts...)
	if !ofNamespace("Watch") {
		return from
	}
	out := make(chan clientv3.WatchResponse)
	go w.slot.pass(ctx, from, out, w.slot.whenNamespaceCloses())
	return out
}

// Close ends nothing of the others', and lets namespaces that are closed end their own.
func (w keptWatcher) Close() error {
	if ofNamespace("Close") {
		w.slot.mu.Lock()
		defer w.slot.mu.Unlock()
		close(w.slot.namespaceClosed)
		w.slot.namespaceClosed = make(chan struct{})
	}
	return nil
}

// closedTold is how often a watch speaks after a Close: each time that somebody reads it at that
// moment, it goes on by chance.
const closedTold = 40

// pass hands the responses of a namespace's watch on.
func (s *Slot) pass(ctx context.Context, from clientv3.WatchChan, out chan<- clientv3.WatchResponse, closed <-chan struct{}) {
	defer close(out)
	var last clientv3.WatchResponse
	var again <-chan time.Time
	pause, left := time.Millisecond, 0
	for {
		var r clientv3.WatchResponse
		ok := true
		select {
		case r, ok = <-from:
			last.Header = r.Header
		case <-closed:
			closed = s.whenNamespaceCloses()
			pause, left = time.Millisecond, closedTold
			again = time.After(pause)
			continue
		case <-again:
			r = last
			if left--; left > 0 {
				pause = min(2*pause, time.Second)
				again = time.After(pause)
			}
		}
		if !ok {
			return
		}
		select {
		case out <- r:
		case <-ctx.Done():
			return
		case <-s.life.Done():
			return
		}
	}
}

func (s *Slot) whenNamespaceCloses() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.namespaceClosed
}
