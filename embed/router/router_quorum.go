package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/majority"
)

// The router's quorum state is that of its target, since all calls of the process go there.

func (t *target) quorumState() majority.Fact {
	if t.isRemote {
		return t.remote.Fact()
	}
	return t.quorum.State().Fact()
}

// confirmQuorum records a successful linearizable read. The member confirms its quorum by itself a moment later, but a
// caller whose read has succeeded must not see the quorum reported as lost.
func (t *target) confirmQuorum() {
	if !t.isRemote && !t.quorum.Sure() {
		t.quorum.Proved()
	}
}

// Majority returns the quorum state of this process. The channel is closed when that may have changed.
func (rt *Router) Majority() (majority.Fact, <-chan struct{}) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return rt.quorumStateLocked(), rt.quorumChanged.Changed()
}

func (rt *Router) quorumStateLocked() majority.Fact {
	if rt.currentTarget() == nil {
		return majority.Fact{Proven: rt.confirmed, Lost: majority.ErrNoMember}
	}
	f := rt.currentTarget().quorumState()
	if f.Proven.IsZero() {
		f.Proven = rt.confirmed
	}
	return f
}

func (rt *Router) onQuorumChange() {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.quorumChanged.Broadcast()
}

// Refresh starts a quorum check in the background, if the last confirmation is old. A member needs no such call.
func (rt *Router) Refresh() {
	if t := rt.currentTarget(); t != nil && t.isRemote {
		t.remote.Refresh()
	}
}

// Prove returns nil once a majority has answered, and the write path is open. If only the write path is closed, the
// error wraps majority.ErrLeaderUnreachable.
func (rt *Router) Prove(ctx context.Context) error {
	if _, err := (&routerKV{rt}).Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true}); err != nil {
		return err
	}
	if t := rt.currentTarget(); t != nil && t.isRemote {
		return t.remote.ProveWay(ctx)
	}
	return nil
}
