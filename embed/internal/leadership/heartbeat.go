package leadership

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/quorate/quorate/internal/wait"
)

// A heartbeatMonitor detects a leader that has become unreachable, as after a power or network failure. raft waits for
// one to two election timeouts, but the owner of a short lease needs a leader sooner. So while such a lease exists,
// the followers start a pre-vote soon after one timeout, in rank order. They do not forget the leader first, so a
// member that still hears it rejects the pre-vote. raft's own timer could have started the same election.
type heartbeatMonitor struct {
	epoch        time.Time
	lastResponse atomic.Int64 // when this member last responded to a leader, in nanoseconds since epoch
	shortLeases  func() int64
}

// recordResponse is called when this member responds to a leader's heartbeat or entries.
func (h *heartbeatMonitor) recordResponse() { h.lastResponse.Store(int64(time.Since(h.epoch))) }

// run calls campaign once per leader outage, until ctx is done. rank returns this member's turn, which is negative if
// it has no leader or no vote.
func (h *heartbeatMonitor) run(ctx context.Context, election time.Duration, rank func() int, campaign func()) {
	var handled int64 // the last response before the outage that was handled
	for left := election; wait.Sleep(ctx, left); {
		last := h.lastResponse.Load()
		left = election - time.Since(h.epoch) + time.Duration(last)
		if left > 0 {
			continue
		}
		left = election
		if last == handled || h.shortLeases() == 0 {
			continue
		}
		handled, left = last, 0
		// The turn counts from now. After a pause of all machines, the leader's next heartbeat then comes in time.
		if turn := rank(); turn >= 0 && wait.Sleep(ctx, election/20+time.Duration(turn)*election/5) && h.lastResponse.Load() == last {
			campaign()
		}
	}
}

// watchHeartbeats starts an election whenever the heartbeatMonitor calls for one.
func (f *Failover) watchHeartbeats(ctx context.Context) {
	var term uint64
	rank := func() int {
		s := f.raft.Status()
		term = s.GetTerm()
		if s.RaftState != raft.StateFollower || s.Lead == raft.None {
			return -1
		}
		return rankOf(s.ID, s.Lead, f.member.Voters())
	}
	f.heartbeats.run(ctx, f.election, rank, func() {
		_, _ = f.MaybeCampaign(ctx, term, f.raft.Status().Applied) // on failure, raft's own timer takes over
	})
}
