package clientslot

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/majority"
)

// The router's quorum state is that of its target, since all calls of the process go there.

// fact returns what the target knows of a majority.
func (o *target) fact() majority.Fact {
	if o.isRemote {
		return o.remote.Fact()
	}
	return o.quorum.Look().Fact()
}

// answered notes a linearizable read. A member confirms its quorum by itself, a moment later. But a caller that has its
// answer must not hear that there is no majority.
func (o *target) answered() {
	if !o.isRemote && !o.quorum.Sure() {
		o.quorum.Proved()
	}
}

// Majority says whether this process is current. The channel is closed when that may have changed.
func (s *Slot) Majority() (majority.Fact, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.factLocked(), s.news.Changed()
}

func (s *Slot) factLocked() majority.Fact {
	if s.now() == nil {
		return majority.Fact{Proven: s.confirmed, Lost: majority.ErrNoMember}
	}
	f := s.now().fact()
	if f.Proven.IsZero() {
		f.Proven = s.confirmed
	}
	return f
}

func (s *Slot) factChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.news.Broadcast()
}

// Refresh starts a quorum check in the background, if the last confirmation is old. A member needs no such call.
func (s *Slot) Refresh() {
	if o := s.now(); o != nil && o.isRemote {
		o.remote.Refresh()
	}
}

// Prove returns nil once a majority has answered, and the write path is open. If only the write path is closed, the
// error wraps majority.ErrNoWay.
func (s *Slot) Prove(ctx context.Context) error {
	if _, err := (&routerKV{s}).Range(ctx, &pb.RangeRequest{Key: quorumCheckKey, CountOnly: true}); err != nil {
		return err
	}
	if o := s.now(); o != nil && o.isRemote {
		return o.remote.ProveWay(ctx)
	}
	return nil
}
