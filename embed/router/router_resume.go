package router

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/wait"
)

// ResumeWatchesUntil makes the watches of a member that stops wait for the next target, until ctx is cancelled. Without
// it they end with that member. Call it before the first watch.
func (rt *Router) ResumeWatchesUntil(ctx context.Context) { rt.resume = ctx }

// awaitTarget returns the target on which the watch continues. If there is none, it returns the watch's last response
// instead, which is nil if the consumer gets none.
func (rw *resumableWatch) awaitTarget(ctx context.Context) (*target, *clientv3.WatchResponse) {
	rt := rw.w.router
	var replaced, stopped <-chan struct{}
	var leaderless <-chan time.Time
	if rw.epoch != nil {
		replaced = rw.epoch.Done()
	}
	if rw.interrupted {
		stopped = rt.resume.Done()
		if inprocess.RequiresLeader(ctx) {
			leaderless = time.After(firstLeaderTimeout)
		}
	}
	for {
		rt.mu.Lock()
		t := rt.currentTarget()
		changed := rt.quorumChanged.Changed()
		rt.mu.Unlock()
		var ready <-chan struct{}
		switch {
		case wait.Closed(replaced):
			return nil, historyReplaced()
		case wait.Closed(stopped):
			return nil, watchFailure(rpctypes.ErrStopped)
		case ctx.Err() != nil, rw.w.isClosing():
			return nil, nil
		case t == nil, rw.interrupted && t.stopped():
		default:
			// A member that has only just started would refuse a watch that requires a leader.
			m, starts := t.member.(interface{ Ready() <-chan struct{} })
			if !starts || !inprocess.RequiresLeader(ctx) || wait.Closed(m.Ready()) || t.quorum.Sure() {
				return t, nil
			}
			ready = m.Ready()
			if leaderless == nil {
				leaderless = time.After(firstLeaderTimeout)
			}
		}
		select {
		case <-leaderless:
			return nil, watchFailure(rpctypes.ErrNoLeader)
		case <-changed:
		case <-ready:
		case <-replaced:
		case <-stopped:
		case <-ctx.Done():
		case <-rw.w.closing:
		}
	}
}

// stopped reports whether the target is a member that accepts no more watches.
func (t *target) stopped() bool {
	m, ok := t.calls.Watcher.(movableWatcher)
	return ok && m.Stopped()
}

// changedCluster records which cluster has sent r, and reports whether the watch's position belongs to another one. A
// position in an empty store is valid in any cluster, so a watch survives a cluster that is abandoned while it forms.
func (rw *resumableWatch) changedCluster(r clientv3.WatchResponse) bool {
	const firstWrite = 2 // the revision of an empty store is 1
	previous, current := rw.cluster, r.Header.GetClusterId()
	if current == 0 {
		return false
	}
	rw.cluster = current
	return previous != 0 && previous != current && rw.nextRev > firstWrite
}

// sendLast delivers the last response, if there is one. A consumer that keeps up gets it even while the router closes.
func (rw *resumableWatch) sendLast(ctx context.Context, last *clientv3.WatchResponse) {
	if last == nil || ctx.Err() != nil {
		return
	}
	select {
	case rw.out <- *last:
		return
	default:
	}
	select {
	case rw.out <- *last:
	case <-ctx.Done():
	case <-rw.w.closing:
	}
}

// historyReplaced returns the response that ends a watch as compacted, so that its owner reads again.
func historyReplaced() *clientv3.WatchResponse {
	return &clientv3.WatchResponse{Header: &pb.ResponseHeader{}, Canceled: true, CompactRevision: 1}
}

func watchFailure(cause error) *clientv3.WatchResponse {
	return &clientv3.WatchResponse{Header: &pb.ResponseHeader{}, Canceled: true, CancelReason: cause.Error()}
}
