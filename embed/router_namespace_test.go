package embed_test

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/quorate/quorate/embed/router"
)

// Closing a namespace's watcher closes its own watches, read or not, and no others.
func TestNamespaceWatcherCloses(t *testing.T) {
	t.Parallel()
	rt := router.New()
	t.Cleanup(rt.Close)
	rt.Put(startReady(t, fastConfig(t)))
	c, ctx := rt.Client(), t.Context()
	mine, other := namespace.NewWatcher(c.Watcher, "mine/"), namespace.NewWatcher(c.Watcher, "other/")
	var open []clientv3.WatchChan
	for range 20 {
		idle, read := mine.Watch(ctx, "a", clientv3.WithCreatedNotify()), mine.Watch(ctx, "a")
		<-idle
		open = append(open, idle)
		done := make(chan clientv3.WatchResponse)
		open = append(open, done)
		go func() {
			defer close(done)
			for range read {
			}
		}()
	}
	direct, others := c.Watch(ctx, "other/a"), other.Watch(ctx, "a")
	closed := make(chan struct{})
	go func() { mine.Close(); close(closed) }()
	waitFor(t, "Close", closed)
	for _, w := range open {
		for range w {
		}
	}
	if _, err := c.Put(ctx, "other/a", "v"); err != nil {
		t.Fatal(err)
	}
	for what, w := range map[string]clientv3.WatchChan{"a watch beside": direct, "a watch of another namespace": others} {
		for {
			r, ok := <-w
			if !ok || r.Err() != nil {
				t.Fatalf("%s was closed: %v", what, r.Err())
			}
			if len(r.Events) == 1 {
				break
			}
		}
	}
	cancelled, cancel := context.WithCancel(ctx)
	w := other.Watch(cancelled, "b")
	cancel()
	for range w {
	}
}
