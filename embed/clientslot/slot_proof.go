package clientslot

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/majority"
)

// The slot's proof of a majority is that of its occupant, since all calls of the process go there.

// fact returns what the occupant knows of a majority.
func (o *occupant) fact() majority.Fact {
	if o.far {
		return o.uplink.Fact()
	}
	return o.proof.Look().Fact()
}

// answered notes a linearizable read. A member proves its majority by itself, a moment later. But a
// caller that has its answer must not hear that there is no majority.
func (o *occupant) answered() {
	if !o.far && !o.proof.Sure() {
		o.proof.Proved()
	}
}

// Majority says whether this process is current. The channel is closed when that may have changed.
func (s *Slot) Majority() (majority.Fact, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.factLocked(), s.news.Next()
}

func (s *Slot) factLocked() majority.Fact {
	if s.now() == nil {
		return majority.Fact{Proven: s.proven, Lost: majority.ErrNoMember}
	}
	f := s.now().fact()
	if f.Proven.IsZero() {
		f.Proven = s.proven
	}
	return f
}

func (s *Slot) factChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.news.Tell()
}

// Refresh asks for a new proof in the background, if the last one is old. A member needs no such call.
func (s *Slot) Refresh() {
	if o := s.now(); o != nil && o.far {
		o.uplink.Refresh()
	}
}

// Prove returns nil once a majority has answered, and the way that writes take is open. If only that
// way is closed, the error wraps majority.ErrNoWay.
func (s *Slot) Prove(ctx context.Context) error {
	if _, err := (&slotKV{s}).Range(ctx, &pb.RangeRequest{Key: proofKey, CountOnly: true}); err != nil {
		return err
	}
	if o := s.now(); o != nil && o.far {
		return o.uplink.ProveWay(ctx)
	}
	return nil
}
