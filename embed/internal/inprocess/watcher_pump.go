package inprocess

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// A cause is a reason for the end of a watch, other than its context or a compaction.
type cause uint32

const (
	causeClosed cause = iota + 1
	causeStopped
	causeNoLeader
	causeMoved // see Move
)

// The store drops a request for progress while it has events for the watch, or while the stream's buffer of 128
// responses is full. The request is then retried, with pauses between these bounds.
const (
	minProgressBackoff = 5 * time.Millisecond
	maxProgressBackoff = time.Second
)

// watch is one open watch: a stream of the store, and the goroutine (run) that copies responses from that stream to the
// channel out. One response may wait in out, and the goroutine holds at most one more; all others stay in the store.
type watch struct {
	w              *watcher
	ctx            context.Context
	scope          string // see scopeOf
	requiresLeader bool
	prevKV         bool
	progressNotify bool

	stream mvcc.WatchStream
	id     mvcc.WatchID
	out    chan clientv3.WatchResponse

	wakeup            chan struct{} // signalled when cause or progressRequested is set
	cause             atomic.Uint32
	progressRequested atomic.Bool

	resume  resumeFunc // nil if the watch cannot move
	nextRev int64      // the first revision that was not delivered
	dropped bool       // events were taken from the stream, and not delivered

	progressRev int64 // revision that a progress response is owed for; 0 = none
	retry       *time.Timer
	backoff     time.Duration
}

func newWatch(ctx context.Context, w *watcher, op clientv3.Op, scope string, requiresLeader bool) *watch {
	return &watch{
		w:              w,
		ctx:            ctx,
		scope:          scope,
		requiresLeader: requiresLeader,
		prevKV:         op.IsPrevKV(),
		progressNotify: op.IsProgressNotify(),
		out:            make(chan clientv3.WatchResponse, 1),
		wakeup:         make(chan struct{}, 1),
	}
}

// open registers the watch with the store. The store cannot close meanwhile, because watcher.add has counted this
// watch.
func (wt *watch) open(op clientv3.Op) (err error) {
	key, end := watchRange(op)
	wt.stream = wt.w.getStream()
	// Do not pass the user's context: on cancel, the store would end the user's trace span.
	wt.id, err = wt.stream.Watch(context.Background(), clientv3.AutoWatchID, key, end, op.Rev(), filters(op)...)
	if err != nil || (wt.resume == nil && !op.IsCreatedNotify()) {
		return err
	}
	// The revision is read after the watch was registered, so the watch sees all later revisions.
	rev := wt.stream.Rev()
	wt.nextRev = cmp.Or(op.Rev(), rev+1)
	if op.IsCreatedNotify() {
		wt.out <- clientv3.WatchResponse{Header: wt.w.header(rev), Created: true}
	}
	return nil
}

// abandon undoes add and open.
func (wt *watch) abandon() {
	wt.w.putStream(wt.stream)
	wt.w.remove(wt)
	wt.w.pumps.Done()
	wt.w.goroutines.Done()
}

// cancel stops the watch with cause c, unless it has a cause already.
func (wt *watch) cancel(c cause) {
	if wt.cause.CompareAndSwap(0, uint32(c)) {
		wt.wake()
	}
}

func (wt *watch) requestProgress() {
	wt.progressRequested.Store(true)
	wt.wake()
}

func (wt *watch) wake() {
	select {
	case wt.wakeup <- struct{}{}:
	default: // a signal is pending; the pump checks everything when it gets that signal
	}
}

// run is the watch's goroutine. Normally it cleans up in the store before it closes out. If the server stops or has
// died, it notifies the consumer first: a dead server's store may never release its lock.
func (wt *watch) run() {
	defer wt.w.goroutines.Done()
	defer wt.w.pumps.Done()
	final := wt.pump()
	finished := cause(wt.cause.Load()) == causeStopped && wt.tryFinish(final)
	if cause(wt.cause.Load()) == causeMoved && final == nil {
		wt.move()
		finished = true
	}
	wt.stream.Cancel(wt.id)
	wt.w.putStream(wt.stream)
	wt.w.remove(wt)
	if !finished && !wt.tryFinish(final) {
		// Server.Stop waits for pumps and must not wait for a consumer.
		wt.w.goroutines.Add(1)
		go wt.finishBlocking(final)
	}
}

// tryFinish sends the last response, if there is one, and closes wt.out. It returns false, and does neither, if the
// consumer has not yet read the previous response.
func (wt *watch) tryFinish(final *clientv3.WatchResponse) bool {
	if final != nil {
		select {
		case wt.out <- *final:
		default:
			return false
		}
	}
	close(wt.out)
	return true
}

// finishBlocking is like tryFinish, but waits for a slow consumer.
func (wt *watch) finishBlocking(final *clientv3.WatchResponse) {
	defer wt.w.goroutines.Done()
	defer close(wt.out)
	select {
	case wt.out <- *final:
	case <-wt.ctx.Done():
	case <-wt.w.closing:
	}
}

// pump copies responses until the watch ends and returns the final response, or nil if the consumer gets none.
func (wt *watch) pump() *clientv3.WatchResponse {
	var periodic <-chan time.Time
	if wt.progressNotify {
		t := time.NewTicker(wt.w.progressInterval())
		defer t.Stop()
		periodic = t.C
	}
	defer wt.stopProgressRequest()
	idle := true // no events since the ticker periodic last fired
	for {
		var retry <-chan time.Time
		if wt.progressRev != 0 && wt.retry != nil {
			retry = wt.retry.C
		}
		select {
		case r := <-wt.stream.Chan():
			mvcc.ReportEventReceived(len(r.Events))
			if r.WatchID != wt.id {
				continue // a response for an earlier watch; putStream should have drained it
			}
			if r.CompactRevision != 0 {
				return wt.compactedResponse(r)
			}
			if len(r.Events) > 0 {
				idle = false
			} else if r.Revision >= wt.progressRev {
				wt.stopProgressRequest()
			}
			if !wt.deliver(wt.cloneResponse(r)) {
				return wt.finalResponse()
			}
		case <-wt.ctx.Done():
			return nil
		case <-wt.wakeup:
		case <-periodic:
			if idle {
				wt.startProgressRequest()
			}
			idle = true
		case <-retry:
			wt.backoff = min(2*wt.backoff, maxProgressBackoff)
			wt.retry.Reset(wt.backoff)
			wt.sendProgressRequest()
		}
		if wt.cause.Load() != 0 {
			return wt.finalResponse()
		}
		if wt.progressRequested.CompareAndSwap(true, false) {
			wt.startProgressRequest()
		}
	}
}

// send hands r to the consumer; false means the watch ends.
func (wt *watch) send(r clientv3.WatchResponse) bool {
	select {
	case wt.out <- r:
		return true
	default:
	}
	for {
		select {
		case wt.out <- r:
			return true
		case <-wt.ctx.Done():
			return false
		case <-wt.wakeup: // progress requests are left for pump to handle
			if wt.cause.Load() != 0 {
				return false
			}
		}
	}
}

func (wt *watch) finalResponse() *clientv3.WatchResponse {
	return wt.w.finalResponse(cause(wt.cause.Load()))
}

// compactedResponse is the last response of a watch whose next revision has been compacted.
func (wt *watch) compactedResponse(r mvcc.WatchResponse) *clientv3.WatchResponse {
	return &clientv3.WatchResponse{
		Header:          wt.w.header(wt.stream.Rev()),
		CompactRevision: r.CompactRevision,
		Canceled:        true,
	}
}

// startProgressRequest requests a progress response at the current revision or later, and retries until it arrives.
func (wt *watch) startProgressRequest() {
	wt.progressRev = wt.stream.Rev()
	wt.backoff = minProgressBackoff
	if wt.retry == nil {
		wt.retry = time.NewTimer(wt.backoff)
	} else {
		wt.retry.Reset(wt.backoff)
	}
	wt.sendProgressRequest()
}

func (wt *watch) sendProgressRequest() { wt.stream.RequestProgress(wt.id) }

func (wt *watch) stopProgressRequest() {
	wt.progressRev = 0
	if wt.retry != nil {
		wt.retry.Stop()
	}
}
