package inprocess

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/metadata"
)

var errWatcherClosed = errors.New("watcher is closed")

// watcher is the in-process clientv3.Watcher: each Watch has its own watch stream from the store and its own goroutine,
// so no watch can block another. DESIGN.md of this package explains why it replaces clientv3's own.
//
// It differs from a remote client's watcher in four ways. A watch ends with ErrStopped when the server stops; a remote
// watch waits for the server to return. Revisions are never fragmented, so WithFragment has no effect. Events for a
// slow consumer wait in the store, not in memory, so a consumer that falls behind a compaction gets ErrCompacted.
// Watches also work on a learner.
type watcher struct {
	server          *etcdserver.EtcdServer
	electionTimeout time.Duration
	memberDone      <-chan struct{} // closed when the member stops or dies; may be nil
	leader          func() uint64   // 0 = none
	progress        time.Duration   // the interval of WithProgressNotify; 0 means etcd's own interval
	virtual         bool            // see bufferUnbounded
	died            func() bool     // reports that the store may be unusable; may be nil
	workers         *workers        // open the watches; may be nil
	handover        *Handover       // may be nil

	closing        chan struct{} // closed by Close
	supervisorDone chan struct{} // closed when supervise has returned
	wakeSupervisor chan struct{} // signalled when a watch that requires a leader is added

	idle chan mvcc.WatchStream // unused streams, kept for reuse

	pumps      sync.WaitGroup // goroutines that may touch the store
	goroutines sync.WaitGroup // all goroutines of watches

	mu            sync.Mutex
	closed        bool
	stopCause     cause // why new watches are refused; 0 while they are accepted
	watches       map[*watch]struct{}
	leaderWatches int  // how many open watches require a leader
	sawLeader     bool // such a watch was opened since the last check, so there was a leader
}

// newWatcher returns a watcher on s, which must have been started. memberDone must be closed when the member stops or
// dies, because an etcd server does not signal its own death. The caller closes the watcher.
func newWatcher(s *etcdserver.EtcdServer, memberDone <-chan struct{}, electionTimeout time.Duration) *watcher {
	return startWatcher(s, memberDone, electionTimeout, func() uint64 { return uint64(s.Leader()) })
}

func startWatcher(s *etcdserver.EtcdServer, memberDone <-chan struct{}, electionTimeout time.Duration, leader func() uint64) *watcher {
	w := &watcher{
		server:          s,
		memberDone:      memberDone,
		electionTimeout: electionTimeout,
		leader:          leader,
		closing:         make(chan struct{}),
		supervisorDone:  make(chan struct{}),
		wakeSupervisor:  make(chan struct{}, 1),
		idle:            make(chan mvcc.WatchStream, maxIdleStreams),
		watches:         make(map[*watch]struct{}),
	}
	if w.electionTimeout <= 0 {
		w.electionTimeout = time.Second
	}
	// The server waits for attached goroutines before it closes its store, and supervise waits for every pump: no pump
	// reads a closed store.
	supervise := sync.OnceFunc(w.supervise)
	s.GoAttach(supervise)
	select {
	case <-s.StoppingNotify():
		supervise() // GoAttach runs nothing once the server is stopping; this returns at once
	default:
	}
	return w
}

// Watch implements clientv3.Watcher. The watch is registered when Watch returns.
func (w *watcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	return w.watch(ctx, key, opts, nil)
}

// watch opens a watch, which takes the store's locks. A watch that opens after ctx is done closes by itself.
func (w *watcher) watch(ctx context.Context, key string, opts []clientv3.OpOption, resume resumeFunc) clientv3.WatchChan {
	op := clientv3.OpWatch(key, opts...)
	out, err := runCancelable(ctx, w.workers, func() (clientv3.WatchChan, error) { return w.open(ctx, op, resume), nil })
	if err != nil {
		return closedWatchChan(nil)
	}
	return out
}

func (w *watcher) open(ctx context.Context, op clientv3.Op, resume resumeFunc) clientv3.WatchChan {
	if ctx.Err() != nil {
		return closedWatchChan(nil)
	}
	if resume != nil && w.Stopped() {
		return resumeUnopened(resume)
	}
	scope, requiresLeader := scopeOf(ctx)
	if requiresLeader && !w.hasLeader(ctx) {
		return closedWatchChan(w.errorResponse(rpctypes.ErrNoLeader.Error()))
	}
	if op.Rev() < 0 {
		return closedWatchChan(w.errorResponse(rpctypes.ErrCompacted.Error())) // a remote client gets the same error
	}
	wt := newWatch(ctx, w, op, scope, requiresLeader)
	wt.resume = resume
	if ended := w.add(wt); ended != 0 {
		if resume != nil {
			return resumeUnopened(resume)
		}
		return closedWatchChan(w.finalResponse(ended))
	}
	if err := wt.open(op); err != nil {
		wt.abandon()
		return closedWatchChan(w.errorResponse(err.Error()))
	}
	var out clientv3.WatchChan = wt.out
	if w.virtual {
		out = wt.bufferUnbounded(out)
	}
	go wt.run()
	return out
}

// hasLeader reports whether the member knows a leader. In the moment between two leaders of a handover, it waits.
func (w *watcher) hasLeader(ctx context.Context) bool {
	if w.leader() != 0 {
		return true
	}
	if w.handover != nil {
		w.handover.AwaitLeader(ctx, w.server)
	}
	return w.leader() != 0
}

// RequestProgress asks for a progress response in all open watches whose ctx has the same outgoing metadata as ctx
// (clientv3 opens one stream for each distinct metadata, and a progress request covers one stream). RequestProgress
// does not block. Each watch answers when it has delivered all events up to the store's revision at the time of the
// request. One response may answer several requests. A watch that starts at a future revision answers only after the
// store has reached that revision.
func (w *watcher) RequestProgress(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	scope, _ := scopeOf(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return fmt.Errorf("request watch progress: %w", errWatcherClosed)
	case w.stopCause != 0:
		return fmt.Errorf("request watch progress: %w", rpctypes.ErrStopped)
	}
	for wt := range w.watches {
		if wt.scope == scope {
			wt.requestProgress()
		}
	}
	return nil
}

// Close ends all watches, closes their channels and returns when every goroutine of the watcher has ended. Watches
// after Close get a closed channel.
//
// A server that died may hold its store's locks forever. Then Close gives up after a second and returns an error, and
// some goroutines are leaked.
func (w *watcher) Close() error {
	w.mu.Lock()
	if !w.closed {
		w.closed = true
		close(w.closing)
	}
	w.mu.Unlock()
	joined := make(chan struct{})
	go func() {
		<-w.supervisorDone
		w.goroutines.Wait()
		w.closeIdleStreams()
		close(joined)
	}()
	select {
	case <-joined:
		return nil
	case <-w.memberDone:
	}
	timeout := time.NewTimer(DeadMemberTimeout)
	defer timeout.Stop()
	select {
	case <-joined:
		return nil
	case <-timeout.C:
		return errors.New("close watcher: watches are left behind in a server that died")
	}
}

// add registers h, or returns why it cannot.
func (w *watcher) add(wt *watch) cause {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.closed:
		return causeClosed
	case w.stopCause != 0:
		return w.stopCause
	}
	// cancelAll sets stopCause under the same lock, so no watch is added once it waits for the pumps.
	w.pumps.Add(1)
	w.goroutines.Add(1)
	w.watches[wt] = struct{}{}
	if wt.requiresLeader {
		w.leaderWatches++
		w.sawLeader = true
		select {
		case w.wakeSupervisor <- struct{}{}:
		default:
		}
	}
	return 0
}

func (w *watcher) remove(wt *watch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.watches, wt)
	if wt.requiresLeader {
		w.leaderWatches--
	}
}

// header is the response header; rev 0 leaves the revision out.
func (w *watcher) header(rev int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{
		ClusterId: uint64(w.server.Cluster().ID()),
		MemberId:  uint64(w.server.MemberID()),
		Revision:  rev,
		RaftTerm:  w.server.Term(),
	}
}

// errorResponse returns the last response of a watch. If reason is the text of an rpctypes error, Err returns that
// error.
func (w *watcher) errorResponse(reason string) *clientv3.WatchResponse {
	return &clientv3.WatchResponse{Header: w.header(0), Canceled: true, CancelReason: reason}
}

// finalResponse returns the last response of a watch that ended with cause c. It returns nil for a cancelled or closed
// watch, which gets no last response in clientv3 either.
func (w *watcher) finalResponse(c cause) *clientv3.WatchResponse {
	switch c {
	case causeStopped:
		return w.errorResponse(rpctypes.ErrStopped.Error())
	case causeNoLeader:
		return w.errorResponse(rpctypes.ErrNoLeader.Error())
	}
	return nil
}

func (w *watcher) progressInterval() time.Duration {
	if w.progress > 0 {
		return w.progress
	}
	if d := w.server.Cfg.WatchProgressNotifyInterval; d > 0 {
		return max(d, 100*time.Millisecond) // etcd's minimum
	}
	return v3rpc.GetProgressReportInterval() // 10 minutes, plus up to 10% jitter
}

// closedWatchChan returns the channel of a watch that was never opened.
func closedWatchChan(final *clientv3.WatchResponse) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse, 1)
	if final != nil {
		out <- *final
	}
	close(out)
	return out
}

// scopeOf returns what distinguishes ctx's stream in clientv3 (its outgoing metadata), and whether ctx comes from
// clientv3.WithRequireLeader.
func scopeOf(ctx context.Context) (scope string, requiresLeader bool) {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		return "", false
	}
	v := md.Get(rpctypes.MetadataRequireLeaderKey)
	return fmt.Sprint(map[string][]string(md)), len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}
