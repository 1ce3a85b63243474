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

// fewEntries is how many entries in an election timeout are not worth a look. The strongest brake lets
// about that many pass.
const fewEntries = 64

// A pace says how a voter follows the leader.
type pace uint8

const (
	silent  pace = iota
	lagging      // it has not applied what the leader had applied an election timeout ago
	keepsUp
)

// nextBrake returns how long each write waits from now on. others are the voters beside the leader.
// The brake loosens more slowly than it tightens, so the voters get time without a backlog.
func nextBrake(brake, election time.Duration, others []pace) time.Duration {
	count := map[pace]int{keepsUp: 1} // the leader
	for _, p := range others {
		count[p]++
	}
	least := election / 256
	switch {
	case count[lagging] > 0 && count[keepsUp] <= (len(others)+1)/2:
		return min(max(4*brake, least), election/4)
	case brake/2 < least:
		return 0
	}
	return brake / 2
}

// brakeForMajority sets the brake of admission control while this member leads, until the member ends.
func (m *Member) brakeForMajority() {
	if m.private.Raft == nil {
		return
	}
	var brake time.Duration
	for {
		mark := m.srv.AppliedIndex()
		if !wait.Sleep(m.life, m.cfg.Election) {
			return
		}
		if brake == 0 && m.srv.AppliedIndex() < mark+fewEntries {
			continue
		}
		if st := m.private.Raft.Status(); st.RaftState == raft.StateLeader {
			brake = nextBrake(brake, m.cfg.Election, m.paces(st, mark))
		} else {
			brake = 0
		}
		m.gates.Quota.Admission.Brake(brake)
	}
}

// paces asks the other voters whether they have applied the log up to mark.
func (m *Member) paces(st raft.Status, mark uint64) (all []pace) {
	for id := range st.Config.Voters.IDs() {
		if id != st.ID {
			all = append(all, m.paceOf(id, mark))
		}
	}
	return all
}

// appliedPath is where a member says on the raft port how far it has applied the log.
const (
	appliedPath   = "/quorate/applied"
	appliedHeader = "Quorate-Applied"
)

// paceOf asks one member. A member of an older version does not know the question, and slows nobody.
func (m *Member) paceOf(id, mark uint64) pace {
	ctx, cancel := context.WithTimeout(m.life, m.cfg.Election/2)
	defer cancel()
	resp := m.askMember(ctx, id, appliedPath)
	if resp == nil {
		return silent
	}
	if applied, err := strconv.ParseUint(resp.Header.Get(appliedHeader), 10, 64); err == nil && applied < mark {
		return lagging
	}
	return keepsUp
}

// answerApplied serves appliedPath, and passes other requests to next.
func (m *Member) answerApplied(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != appliedPath {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(appliedHeader, strconv.FormatUint(m.srv.AppliedIndex(), 10))
		w.WriteHeader(http.StatusNoContent)
	})
}
