package kinds

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/sharedetcd"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// minRereadInterval limits the rate of reads while keys change constantly. The interval grows with the duration of a
// read, so that a stream is idle nine tenths of the time.
const minRereadInterval = 100 * time.Millisecond

// Reread yields what read returns, now and after each change of the keys under prefix, or
// under one of more. It yields nothing while the cluster is unreachable.
func Reread[T any](ctx context.Context, c *recipes.Client, prefix string, read func(context.Context) (T, error), more ...string) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer context.AfterFunc(sharedetcd.Lifetime(c.Etcd()), cancel)() // the stream closes with the node
		changed := make(chan struct{}, 1)
		var watching sync.WaitGroup
		for _, p := range append([]string{prefix}, more...) {
			watching.Go(func() { watchKeys(ctx, c.Etcd(), p, changed) })
		}
		defer func() { cancel(); watching.Wait() }()
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			start := time.Now()
			now, err := read(ctx)
			for err != nil && !errors.Is(err, recipes.ErrClosed) && wait.Sleep(ctx, minRereadInterval) { // some reads do not retry
				now, err = read(ctx)
			}
			if !yield(now, err) || err != nil || !wait.Sleep(ctx, max(minRereadInterval, 9*time.Since(start))) {
				return
			}
		}
	}
}

// watchKeys signals that the keys may have changed: when a watch is created, so that later reads miss nothing; at each
// event; when it has moved from another member, which may have been corrupt; and when it closes, perhaps with the node.
func watchKeys(ctx context.Context, etcd *clientv3.Client, prefix string, changed chan<- struct{}) {
	notify := func() { wait.Signal(changed) }
	for ctx.Err() == nil {
		wctx, cancel := context.WithCancel(ctx)
		var member uint64
		for r := range sharedetcd.Watcher(etcd).Watch(wctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify(), clientv3.WithProgressNotify()) {
			if !r.IsProgressNotify() || r.Header.GetMemberId() != member {
				notify()
			}
			member = r.Header.GetMemberId()
		}
		cancel()
		notify()
		wait.Sleep(ctx, minRereadInterval)
	}
}
