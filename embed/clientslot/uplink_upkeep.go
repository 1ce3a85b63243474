package clientslot

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// proofKey is read, never written: a read of an absent key takes the same way through a majority.
var proofKey = []byte("/quorate/v1/sys/proof")

// tend asks a question now and then, unless others have. Without one nobody would notice that the
// member hangs which serves the watches. It also has each watch hear how far the store has come, so
// that the watch can go on from there when older history is gone.
func (u *Uplink) tend() {
	for heard := u.heard.Load(); wait.Sleep(u.life, askEvery); heard = u.heard.Load() {
		u.renewer.expire()
		if u.heard.Load() == heard {
			if _, err := u.calls.KV.Range(u.life, &pb.RangeRequest{Key: proofKey, CountOnly: true}); err != nil {
				continue
			}
		}
		u.watches.askProgress(u.life)
	}
}

// goBack looks now and then whether the first choice among the members serves again. Else, after some
// faults, all nodes would be with the one member that never failed. The time is random, so that they
// do not move at once.
func (u *Uplink) goBack() {
	for wait.Sleep(u.life, returnEvery/2+rand.N(returnEvery)) {
		ctx, cancel := context.WithTimeout(u.life, dialPatience)
		u.to.Return(ctx, func(c net.Conn) bool { return answers(ctx, c) })
		cancel()
	}
}

// countingWatcher knows whether watches are open. clientv3 has a stream for those that require a
// leader and one for the others, and would open either for a request of progress alone.
type countingWatcher struct {
	clientv3.Watcher
	plain, led atomic.Int64
}

func (w *countingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	open := &w.plain
	if inprocess.RequiresLeader(ctx) {
		open = &w.led
	}
	open.Add(1)
	context.AfterFunc(ctx, func() { open.Add(-1) })
	return w.Watcher.Watch(ctx, key, opts...)
}

func (w *countingWatcher) askProgress(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if w.plain.Load() > 0 {
		w.RequestProgress(ctx)
	}
	if w.led.Load() > 0 {
		w.RequestProgress(clientv3.WithRequireLeader(ctx))
	}
}
