package nodetest

import (
	"context"
	"math"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// leaderTimeout is how long a watch that requires a leader lives without one:
// three election timeouts.
const leaderTimeout = 3 * time.Second

// faultyWatcher injects faults into the watches of a process. One goroutine sits
// between each watch and its consumer.
type faultyWatcher struct {
	next clientv3.Watcher
	l    *link

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	mu      sync.Mutex
	closed  bool
}

func (l *link) watcher(next clientv3.Watcher) clientv3.Watcher {
	ctx, cancel := context.WithCancel(context.Background())
	return &faultyWatcher{next: next, l: l, ctx: ctx, cancel: cancel}
}

func (w *faultyWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse, 1)
	if w.l.awaitRunning() != nil || !w.addWatch() {
		close(out)
		return out
	}
	requires := requiresLeader(ctx)
	if requires && !w.l.hasLeader() {
		w.l.v.countObserved(NoLeader)
		out <- canceledResponse(rpctypes.ErrNoLeader)
		close(out)
		w.running.Done()
		return out
	}
	f := &faultyWatch{l: w.l, out: out, requiresLeader: requires}
	if d := w.l.decide("watch", atOpen); d.fault == LostWatch {
		f.scheduledLoss = &d
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(w.ctx, cancel)
	f.ctx = ctx
	f.in = w.next.Watch(ctx, key, opts...) // registered now, not when the goroutine gets to it
	go func() {
		defer w.running.Done()
		defer close(out)
		defer cancel()
		defer stop()
		f.run()
	}()
	return out
}

// addWatch admits a watch unless the watcher is closed.
func (w *faultyWatcher) addWatch() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	w.running.Add(1)
	return true
}

func (w *faultyWatcher) RequestProgress(ctx context.Context) error {
	if err := w.l.awaitRunning(); err != nil {
		return err
	}
	return w.next.RequestProgress(ctx)
}

func (w *faultyWatcher) Close() error {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.cancel()
	err := w.next.Close()
	w.running.Wait()
	return err
}

// requiresLeader reports whether ctx comes from clientv3.WithRequireLeader.
func requiresLeader(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	v := md.Get(rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

func canceledResponse(err error) clientv3.WatchResponse {
	return clientv3.WatchResponse{Canceled: true, CancelReason: err.Error()}
}

type faultyWatch struct {
	l              *link
	ctx            context.Context // ends when the consumer is gone or the client closed
	in             clientv3.WatchChan
	out            chan clientv3.WatchResponse
	requiresLeader bool
	scheduledLoss  *decision // if set, the watch is lost after a while, even without any event
}

func (f *faultyWatch) run() {
	var lossDue <-chan time.Time
	if f.scheduledLoss != nil {
		t := time.NewTimer(f.scheduledLoss.wait)
		defer t.Stop()
		lossDue = t.C
	}
	for {
		var leaderChanged <-chan struct{}
		if f.requiresLeader {
			leaderChanged = f.l.v.leaderChanged() // subscribe before the check, so that no change is missed
			if !f.awaitLeader() {
				return
			}
		}
		select {
		case r, ok := <-f.in:
			if !ok || !f.forward(r) {
				return
			}
		case <-leaderChanged:
		case <-lossDue:
			f.injectLoss(*f.scheduledLoss)
			return
		case <-f.l.killed:
			return
		case <-f.ctx.Done():
			return
		}
	}
}

// forward delivers one response to the consumer, and reports whether the watch continues.
func (f *faultyWatch) forward(r clientv3.WatchResponse) bool {
	if !f.awaitLeader() || f.l.awaitRunning() != nil {
		return false
	}
	d := f.l.decide("watch-response", atEvents)
	switch d.fault {
	case Delay:
		if !f.wait(d.wait) {
			return false
		}
		f.l.v.countObserved(Delay)
	case LostWatch:
		if f.wait(d.wait) {
			f.injectLoss(d)
		}
		return false
	case Compaction:
		f.injectCompaction()
		return false
	}
	if r.CompactRevision != 0 {
		f.l.v.countObserved(Compaction)
	}
	return f.deliver(r)
}

// awaitLeader holds back a watch's responses while there is no leader. If
// that takes too long, it ends a watch that requires a leader.
func (f *faultyWatch) awaitLeader() bool {
	maxWait := time.Duration(math.MaxInt64)
	if f.requiresLeader {
		maxWait = leaderTimeout
	}
	found, err := f.l.awaitLeader(f.ctx, maxWait)
	if err == nil && !found && f.deliver(canceledResponse(rpctypes.ErrNoLeader)) {
		f.l.v.countObserved(NoLeader)
	}
	return found
}

// injectLoss ends the watch, in half of the cases after a response with an error.
func (f *faultyWatch) injectLoss(d decision) {
	if f.l.awaitRunning() != nil {
		return
	}
	if d.after && !f.deliver(canceledResponse(rpctypes.ErrStopped)) {
		return
	}
	if f.ctx.Err() == nil {
		f.l.v.countObserved(LostWatch)
	}
}

// injectCompaction compacts the server past what the watch was about to deliver.
func (f *faultyWatch) injectCompaction() {
	rev, err := f.l.v.compact()
	if err != nil {
		return // the server is stopping
	}
	r := canceledResponse(rpctypes.ErrCompacted)
	r.CompactRevision = rev
	if f.deliver(r) {
		f.l.v.countObserved(Compaction)
	}
}

// wait sleeps for d. It returns false early if the consumer has gone or the process exits.
func (f *faultyWatch) wait(d time.Duration) bool { return f.l.sleep(f.ctx, d) == nil }

// deliver sends r to the consumer, once the process is not paused.
func (f *faultyWatch) deliver(r clientv3.WatchResponse) bool {
	if f.l.awaitRunning() != nil {
		return false
	}
	select {
	case f.out <- r:
		return true
	case <-f.ctx.Done():
	case <-f.l.killed:
	}
	return false
}
