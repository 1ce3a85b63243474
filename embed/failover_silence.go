package embed

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/quorate/quorate/internal/wait"
)

// A leader that loses its power or its cable falls silent, and raft waits for a random time of one to two election
// timeouts. The owner of a short lease needs a leader sooner. So while such a lease exists, the followers ask for
// pre-votes soon after one election timeout, in the order of their ranks. They do not forget the leader first, so a
// member that still hears it refuses. raft's own timer could have started the same election.
type heartbeatMonitor struct {
	epoch        time.Time
	lastResponse atomic.Int64 // when this member last answered a leader, as the time since began
	shortLeases  atomic.Int64 // the number of marked leases for which isShortTTL holds
}

// isShortTTL reports whether a lease of that TTL may not outlast raft's slowest election.
func isShortTTL(ttl, election time.Duration) bool { return ttl < 4*election }

// recordResponse is called when this member answers a leader's heartbeat or entries.
func (h *heartbeatMonitor) recordResponse() { h.lastResponse.Store(int64(time.Since(h.epoch))) }

// run calls ask once for each silence of a leader, until ctx ends. rank returns this member's turn to ask, which is
// negative if it follows nobody or has no vote.
func (h *heartbeatMonitor) run(ctx context.Context, election time.Duration, rank func() int, campaign func()) {
	var handled int64 // the last answer before the silence that was handled
	for left := election; wait.Sleep(ctx, left); {
		last := h.lastResponse.Load()
		left = election - time.Since(h.epoch) + time.Duration(last)
		if left > 0 {
			continue
		}
		left = election
		if last == handled || h.shortLeases.Load() == 0 {
			continue
		}
		handled, left = last, 0
		// The turn counts from now. After a pause of all machines, the leader's next heartbeat then comes in time.
		if turn := rank(); turn >= 0 && wait.Sleep(ctx, election/20+time.Duration(turn)*election/5) && h.lastResponse.Load() == last {
			campaign()
		}
	}
}

// watchHeartbeats watches for a silent leader, for as long as the member lives.
func (m *Member) watchHeartbeats() {
	var term uint64
	rank := func() int {
		s := m.private.Raft.Status()
		term = s.GetTerm()
		if s.RaftState != raft.StateFollower || s.Lead == raft.None {
			return -1
		}
		return rankOf(s.ID, s.Lead, m.Members())
	}
	m.failover.heartbeats.run(m.ctx, m.cfg.Election, rank, func() {
		_, _ = m.maybeCampaign(term, m.private.Raft.Status().Applied) // if it cannot ask, raft's own timer decides
	})
}
