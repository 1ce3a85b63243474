package inprocess

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// A cause is a reason for the end of a watch, other than its context or a
// compaction.
type cause uint32

const (
	causeClosed cause = iota + 1
	causeStopped
	causeNoLeader
	causeMoved // see Move
)

// The store drops a request for progress while it has events for the watch, or
// while the stream's buffer of 128 responses is full. The request is then retried,
// with pauses between these bounds.
const (
	progressRetryMin = 5 * time.Millisecond
	progressRetryMax = time.Second
)

// watch is one open watch: a stream of the store, and the goroutine (run) that
// copies responses from that stream to the channel out. One response may wait
// in out, and the goroutine holds at most one more; all others stay in the
// store.
type watch struct {
	w        *watcher
	ctx      context.Context
	scope    string // see scopeOf
	requires bool   // the watch requires a leader
	prevKV   bool
	notify   bool // the caller wants periodic progress responses

	stream mvcc.WatchStream
	id     mvcc.WatchID
	out    chan clientv3.WatchResponse

	poke     chan struct{} // signalled when cause or requests is set
	cause    atomic.Uint32
	requests atomic.Bool // somebody called RequestProgress

	heir    heir  // nil if the watch cannot move
	next    int64 // for the heir: the first revision that was not delivered
	dropped bool  // events were taken from the stream, and not delivered

	asked int64 // revision that a progress response is owed for; 0 = none
	retry *time.Timer
	pause time.Duration
}

func newWatch(ctx context.Context, w *watcher, op clientv3.Op, scope string, requires bool) *watch {
	return &watch{
		w:        w,
		ctx:      ctx,
		scope:    scope,
		requires: requires,
		prevKV:   op.IsPrevKV(),
		notify:   op.IsProgressNotify(),
		out:      make(chan clientv3.WatchResponse, 1),
		poke:     make(chan struct{}, 1),
	}
}

// open registers the watch with the store. The store cannot close meanwhile, because
// watcher.add has counted this watch.
func (h *watch) open(op clientv3.Op) (err error) {
	key, end := watchRange(op)
	h.stream = h.w.stream()
	// Do not pass the user's context: on cancel, the store would end the user's
	// trace span.
	h.id, err = h.stream.Watch(context.Background(), clientv3.AutoWatchID, key, end, op.Rev(), filters(op)...)
	if err != nil || (h.heir == nil && !op.IsCreatedNotify()) {
		return err
	}
	// The revision is read after the watch was registered, so the watch sees all
	// later revisions.
	rev := h.stream.Rev()
	h.next = cmp.Or(op.Rev(), rev+1)
	if op.IsCreatedNotify() {
		h.out <- clientv3.WatchResponse{Header: h.w.header(rev), Created: true}
	}
	return nil
}

// abandon undoes add and open.
func (h *watch) abandon() {
	h.w.giveBack(h.stream)
	h.w.forget(h)
	h.w.pumps.Done()
	h.w.all.Done()
}

// end ends the watch with cause c, unless it is ending already.
func (h *watch) end(c cause) {
	if h.cause.CompareAndSwap(0, uint32(c)) {
		h.wake()
	}
}

func (h *watch) requestProgress() {
	h.requests.Store(true)
	h.wake()
}

func (h *watch) wake() {
	select {
	case h.poke <- struct{}{}:
	default: // a signal is pending; the pump checks everything when it gets that signal
	}
}

// run is the watch's goroutine. Normally it cleans up in the store before it
// closes out. If the server stops or has died, it tells the consumer first: a
// dead server's store may never release its lock.
func (h *watch) run() {
	defer h.w.all.Done()
	defer h.w.pumps.Done()
	final := h.pump()
	told := cause(h.cause.Load()) == causeStopped && h.tell(final)
	if cause(h.cause.Load()) == causeMoved && final == nil {
		h.move()
		told = true
	}
	h.stream.Cancel(h.id)
	h.w.giveBack(h.stream)
	h.w.forget(h)
	if !told && !h.tell(final) {
		// Server.Stop waits for pumps and must not wait for a consumer.
		h.w.all.Add(1)
		go h.tellLate(final)
	}
}

// tell sends the last response, if there is one, and closes h.out. It returns
// false, and does neither, if the consumer has not yet read the previous response.
func (h *watch) tell(final *clientv3.WatchResponse) bool {
	if final != nil {
		select {
		case h.out <- *final:
		default:
			return false
		}
	}
	close(h.out)
	return true
}

// tellLate is like tell, but waits for a slow consumer.
func (h *watch) tellLate(final *clientv3.WatchResponse) {
	defer h.w.all.Done()
	defer close(h.out)
	select {
	case h.out <- *final:
	case <-h.ctx.Done():
	case <-h.w.closing:
	}
}

// pump copies responses until the watch ends and returns the final response, or
// nil if the consumer gets none.
func (h *watch) pump() *clientv3.WatchResponse {
	var periodic <-chan time.Time
	if h.notify {
		t := time.NewTicker(h.w.progressInterval())
		defer t.Stop()
		periodic = t.C
	}
	defer h.progressSeen()
	quiet := true // no events since the ticker periodic last fired
	for {
		var retry <-chan time.Time
		if h.asked != 0 && h.retry != nil {
			retry = h.retry.C
		}
		select {
		case r := <-h.stream.Chan():
			mvcc.ReportEventReceived(len(r.Events))
			if r.WatchID != h.id {
				continue // a response for an earlier watch; giveBack should have drained it
			}
			if r.CompactRevision != 0 {
				return h.compacted(r)
			}
			if len(r.Events) > 0 {
				quiet = false
			} else if r.Revision >= h.asked {
				h.progressSeen()
			}
			if !h.deliver(h.response(r)) {
				return h.final()
			}
		case <-h.ctx.Done():
			return nil
		case <-h.poke:
		case <-periodic:
			if quiet {
				h.ask()
			}
			quiet = true
		case <-retry:
			h.pause = min(2*h.pause, progressRetryMax)
			h.retry.Reset(h.pause)
			h.askStore()
		}
		if h.cause.Load() != 0 {
			return h.final()
		}
		if h.requests.CompareAndSwap(true, false) {
			h.ask()
		}
	}
}

// send hands r to the consumer; false means the watch ends.
func (h *watch) send(r clientv3.WatchResponse) bool {
	select {
	case h.out <- r:
		return true
	default:
	}
	for {
		select {
		case h.out <- r:
			return true
		case <-h.ctx.Done():
			return false
		case <-h.poke: // progress requests are left for pump to handle
			if h.cause.Load() != 0 {
				return false
			}
		}
	}
}

// final returns the watch's last response, which depends on why the watch ends.
func (h *watch) final() *clientv3.WatchResponse {
	return h.w.final(cause(h.cause.Load()))
}

// compacted is the last response of a watch whose next revision has been compacted.
func (h *watch) compacted(r mvcc.WatchResponse) *clientv3.WatchResponse {
	return &clientv3.WatchResponse{
		Header:          h.w.header(h.stream.Rev()),
		CompactRevision: r.CompactRevision,
		Canceled:        true,
	}
}

// ask asks the store for a progress response at the current revision or a later
// one. The request is repeated until the response arrives.
func (h *watch) ask() {
	h.asked = h.stream.Rev()
	h.pause = progressRetryMin
	if h.retry == nil {
		h.retry = time.NewTimer(h.pause)
	} else {
		h.retry.Reset(h.pause)
	}
	h.askStore()
}

func (h *watch) askStore() { h.stream.RequestProgress(h.id) }

func (h *watch) progressSeen() {
	h.asked = 0
	if h.retry != nil {
		h.retry.Stop()
	}
}
