package inprocess

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/internal/wait"
)

// leaderships ties each write to a leadership: a context for the time in which one member leads. If the leader dies or
// steps down, a write may get lost, and etcd would wait for it until the caller's deadline. A leadership is cancelled
// shortly after there is a new leader and this member has applied all entries that the new leader inherited.
//
// A leader whose process is known to have exited can forward no more writes, so its leadership is cancelled sooner.
// Later writes wait for the next leader.
//
// A cancelled write has an unknown outcome: it may have taken effect already, or may take effect later.
type leaderships struct {
	Handover Handover // ends with each new leader

	current   atomic.Pointer[leadership]
	electedAt atomic.Pointer[time.Time] // when this member last learned of a leader; nil before

	mu       sync.Mutex
	suspects []suspectLeadership
}

// suspectLeadership is a leadership whose leader's process seems to have exited.
type suspectLeadership struct {
	*leadership
	leader uint64
}

type leadership struct {
	ctx    context.Context // derived from the member's context
	cancel context.CancelCauseFunc

	unproposed atomic.Int64 // its writes that admission control still holds back
}

func newLeaderships(memberCtx context.Context) *leaderships {
	ls := &leaderships{}
	ls.advance(memberCtx)
	return ls
}

// advance begins a leadership and returns the previous leadership.
func (ls *leaderships) advance(memberCtx context.Context) *leadership {
	ctx, cancel := context.WithCancelCause(memberCtx)
	return ls.current.Swap(&leadership{ctx: ctx, cancel: cancel})
}

// SuspectLeader records that the process of the current leader seems to have exited.
func (ls *leaderships) SuspectLeader(leader uint64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.suspects = append(ls.suspects, suspectLeadership{ls.current.Load(), leader})
}

// OnLeaderForgotten starts a new leadership after raft has forgotten the dead leader. It does nothing if one has
// started since SuspectLeader.
func (ls *leaderships) OnLeaderForgotten(memberCtx context.Context) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if len(ls.suspects) == 0 {
		return
	}
	ctx, cancel := context.WithCancelCause(memberCtx)
	if !ls.current.CompareAndSwap(ls.suspects[len(ls.suspects)-1].leadership, &leadership{ctx: ctx, cancel: cancel}) {
		cancel(nil)
	}
}

func (ls *leaderships) takeSuspects() []suspectLeadership {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	o := ls.suspects
	ls.suspects = nil
	return o
}

// Run cancels past leaderships until memberCtx is done. flush is admission.Flush.
func (ls *leaderships) Run(memberCtx context.Context, s *etcdserver.EtcdServer, grace time.Duration, flush func(context.Context, *leadership)) {
	changed := s.LeaderChangedNotify()
	for hadLeader := s.Leader() != 0; ; hadLeader = true {
		select {
		case <-changed:
		case <-memberCtx.Done():
			return
		}
		changed = s.LeaderChangedNotify()
		ls.electedAt.Store(new(time.Now()))
		if !hadLeader {
			continue // this is the first leader: earlier writes were waiting for it
		}
		old, dead := ls.advance(memberCtx), ls.takeSuspects()
		ls.Handover.End() // after advance, so that the delayed writes belong to the new leadership
		// A new leader answers no read before it has committed the entries that it inherited. A read also waits until
		// this member has applied those entries.
		for backoff := time.Millisecond; s.LinearizableReadNotify(memberCtx) != nil && wait.Sleep(memberCtx, backoff); {
			backoff = min(2*backoff, MaxBackoff)
		}
		cancelLeaderships(memberCtx, grace, uint64(s.Leader()), old, dead, flush)
	}
}

// deadLeaderGraceDivisor shortens the grace period for writes sent to a dead leader, to 2 ms by default.
const deadLeaderGraceDivisor = 250

// cancelLeaderships cancels old once its writes are applied or lost, and at the latest after the grace period. It
// cancels the leaderships of dead leaders earlier.
func cancelLeaderships(
	memberCtx context.Context, grace time.Duration, leader uint64, old *leadership, dead []suspectLeadership, flush func(context.Context, *leadership),
) {
	// A write that started just as raft forgot the dead leader went to the next leader, together with the read in Run.
	// Give it a moment to complete. If that is too short, it fails like a lost write.
	wait.Sleep(memberCtx, grace/deadLeaderGraceDivisor)
	draining := []*leadership{old}
	for _, o := range dead {
		if o.leader == leader { // the suspected leader is alive, and may still answer
			draining = append(draining, o.leadership)
		} else {
			o.cancel(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
		}
	}
	// A leader silently drops all proposals while it transfers its leadership.
	ctx, cancel := context.WithTimeout(memberCtx, grace-grace/deadLeaderGraceDivisor)
	defer cancel()
	for _, l := range draining {
		flush(ctx, l)
		l.cancel(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
	}
}
