package embed

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/quorate/quorate/internal/wait"
)

// raft commits what a majority has stored, and admission control waits only until this member has applied it. Members
// that lag let the leader serve their processes, so their own admission control holds nothing back. A leader that is
// faster than the others would leave them ever further behind, and its death would stop the cluster until one of them
// has caught up. So the leader slows its writes while no majority keeps up. A minority that lags slows nobody.

// minBusyEntries is how many entries in an election timeout are not worth a look. The strongest brake lets
// about that many pass.
const minBusyEntries = 64

// A applyState says how a voter follows the leader.
type applyState uint8

const (
	voterUnreachable applyState = iota
	voterLagging                // it has not applied what the leader had applied an election timeout ago
	voterCaughtUp
)

// nextWriteDelay returns how long each write waits from now on. others are the voters beside the leader.
// The brake loosens more slowly than it tightens, so the voters get time without a backlog.
func nextWriteDelay(delay, election time.Duration, others []applyState) time.Duration {
	count := map[applyState]int{voterCaughtUp: 1} // the leader
	for _, p := range others {
		count[p]++
	}
	minDelay := election / 256
	switch {
	case count[voterLagging] > 0 && count[voterCaughtUp] <= (len(others)+1)/2:
		return min(max(4*delay, minDelay), election/4)
	case delay/2 < minDelay:
		return 0
	}
	return delay / 2
}

// runBackpressure sets the brake of admission control while this member leads, until the member ends.
func (m *Member) runBackpressure() {
	if m.private.Raft == nil {
		return
	}
	var delay time.Duration
	for {
		index := m.srv.AppliedIndex()
		if !wait.Sleep(m.ctx, m.cfg.Election) {
			return
		}
		if delay == 0 && m.srv.AppliedIndex() < index+minBusyEntries {
			continue
		}
		if st := m.private.Raft.Status(); st.RaftState == raft.StateLeader {
			delay = nextWriteDelay(delay, m.cfg.Election, m.queryApplyStates(st, index))
		} else {
			delay = 0
		}
		m.gates.Quota.Admission.Brake(delay)
	}
}

// queryApplyStates asks the other voters whether they have applied the log up to mark.
func (m *Member) queryApplyStates(st raft.Status, index uint64) (all []applyState) {
	for id := range st.Config.Voters.IDs() {
		if id != st.ID {
			all = append(all, m.queryApplyState(id, index))
		}
	}
	return all
}

// appliedPath is where a member says on the raft port how far it has applied the log.
const (
	appliedPath   = "/quorate/applied"
	appliedHeader = "Quorate-Applied"
)

// queryApplyState asks one member. A member of an older version does not know the question, and slows nobody.
func (m *Member) queryApplyState(id, index uint64) applyState {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Election/2)
	defer cancel()
	resp := m.queryPeer(ctx, id, appliedPath)
	if resp == nil {
		return voterUnreachable
	}
	if applied, err := strconv.ParseUint(resp.Header.Get(appliedHeader), 10, 64); err == nil && applied < index {
		return voterLagging
	}
	return voterCaughtUp
}

// appliedHandler serves appliedPath, and passes other requests to next.
func (m *Member) appliedHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != appliedPath {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(appliedHeader, strconv.FormatUint(m.srv.AppliedIndex(), 10))
		w.WriteHeader(http.StatusNoContent)
	})
}
