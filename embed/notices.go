package embed

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quorate/quorate/internal/space"
)

// raft sends each write to every voter, whether or not it has the disk space and memory. So a member that is short of
// either notifies its peers once a second. Each member then refuses its own writes unless the voters with capacity are
// a majority. A healthy cluster sends no notices.

// A condition is a state that a member reports to its peers. The values are part of the wire format.
type condition string

const (
	condLowDisk condition = "disk"    // its disk is nearly full
	condBacklog condition = "backlog" // it has too much of the log to apply
	condPaused  condition = "deaf"    // it has paused its transport, or the leader has allowed that

	condRefuses condition = "refuses" // it leads, and lacks an entry that the receiver has committed

	// These are never sent.
	condReachable condition = ""        // it responded to a probe, although etcd considers it inactive
	condRefused   condition = "refused" // this member leads, and lacks an entry that it has committed
)

// noticeTTL is how long a notice is valid unless it is repeated. It tolerates a few lost ones.
const noticeTTL = 5 * sampleInterval

// notices holds the conditions of all members, including this one. The zero value is ready to use.
type notices struct {
	mu      sync.Mutex
	expires map[notice]time.Time
	evalMu  sync.Mutex // held from evaluating the voters until the result is in effect
}

type notice struct {
	member uint64
	cond   condition
}

func (n *notices) set(member uint64, cond condition, active bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !active {
		delete(n.expires, notice{member, cond})
		return
	}
	if n.expires == nil {
		n.expires = map[notice]time.Time{}
	}
	n.expires[notice{member, cond}] = time.Now().Add(noticeTTL)
}

func (n *notices) has(member uint64, cond condition) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Now().Before(n.expires[notice{member, cond}])
}

// anyHas reports whether any member has the condition.
func (n *notices) anyHas(cond condition) bool { return n.members(cond) != nil }

// members returns the IDs of the members that have the condition, sorted.
func (n *notices) members(cond condition) (ids []uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for x, until := range n.expires {
		if x.cond == cond && time.Now().Before(until) {
			ids = append(ids, x.member)
		}
	}
	slices.Sort(ids)
	return ids
}

// votersBlockingQuorum returns the voters that have cond, if the other connected voters are not a majority.
func (m *Member) votersBlockingQuorum(cond condition) (affected []uint64) {
	var voters []space.Voter
	for _, id := range m.voterIDs() {
		switch {
		case m.notices.has(uint64(id), cond):
			voters = append(voters, space.LowSpace)
			affected = append(affected, uint64(id))
		case id != m.srv.MemberID() && !m.isConnected(id) && !m.notices.has(uint64(id), condReachable):
			voters = append(voters, space.Unreachable)
		default:
			voters = append(voters, space.HasSpace)
		}
	}
	if !space.QuorumLacksSpace(voters) {
		return nil
	}
	return affected
}

// voterIDs reads etcd's list directly, since a notice may arrive before the first sample is taken.
func (m *Member) voterIDs() (ids []types.ID) {
	for _, x := range m.srv.Cluster().Members() {
		if !x.IsLearner {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

func (m *Member) isConnected(id types.ID) bool {
	return m.private.Transport != nil && !m.private.Transport.ActiveSince(id).IsZero()
}

// probeInactiveVoters probes the voters that etcd considers inactive, while any voter is short of capacity. After one
// failed request etcd may consider a peer inactive permanently, although all its streams work.
func (m *Member) probeInactiveVoters() {
	voters := m.voterIDs()
	isShort := func(id types.ID) bool {
		return m.notices.has(uint64(id), condLowDisk) || m.notices.has(uint64(id), condBacklog)
	}
	if !slices.ContainsFunc(voters, isShort) {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, sampleInterval)
	defer cancel()
	var wg sync.WaitGroup
	for _, id := range voters {
		if id != m.srv.MemberID() && !m.isConnected(id) {
			wg.Go(func() { m.notices.set(uint64(id), condReachable, m.queryPeer(ctx, uint64(id), appliedPath) != nil) })
		}
	}
	wg.Wait()
}

// applyNotices updates the space guard and admission control from the notices.
func (m *Member) applyNotices() {
	m.notices.evalMu.Lock()
	defer m.notices.evalMu.Unlock()
	var low *lowVoters
	if ids := m.votersBlockingQuorum(condLowDisk); ids != nil {
		low = &lowVoters{ids, len(m.voterIDs()) == 1}
	}
	m.guard.lowVoters.Store(low)
	m.gates.Quota.Admission.SetRejectData(m.votersBlockingQuorum(condBacklog) != nil)
}

// noticePath is the raft port's endpoint for notices. Its parameters are the sender's ID, and true or false for some
// conditions. The leader's response to a backlog notice has mayPauseHeader, with true or false.
const (
	noticePath     = "/quorate/notice"
	mayPauseHeader = "Quorate-May-Stop"
)

// broadcastNotice sends conds to all peers, and returns the responses that arrived. It sends nothing if none of the
// conditions is active now or was in the previous notice.
func (m *Member) broadcastNotice(conds map[condition]bool) (responses []*http.Response) {
	self := uint64(m.srv.MemberID())
	path := fmt.Sprint(noticePath, "?member=", self)
	needed := false
	for cond, active := range conds {
		needed = needed || active || m.notices.has(self, cond)
		m.notices.set(self, cond, active)
		path += fmt.Sprintf("&%s=%t", cond, active)
	}
	if !needed {
		return nil
	}
	ctx, cancel := context.WithTimeout(m.ctx, sampleInterval)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, x := range m.Members() {
		if x.ID == self {
			continue
		}
		wg.Go(func() {
			if resp := m.queryPeer(ctx, x.ID, path); resp != nil {
				mu.Lock()
				defer mu.Unlock()
				responses = append(responses, resp)
			}
		})
	}
	wg.Wait()
	return responses
}

// noticeHandler serves noticePath, and passes other requests to next.
func (m *Member) noticeHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != noticePath {
			next.ServeHTTP(w, r)
			return
		}
		query := r.URL.Query()
		from, err := strconv.ParseUint(query.Get("member"), 10, 64)
		if err != nil {
			http.Error(w, "the notice names no member", http.StatusBadRequest)
			return
		}
		for _, cond := range []condition{condLowDisk, condBacklog, condPaused, condRefuses} {
			if active, err := strconv.ParseBool(query.Get(string(cond))); err == nil {
				m.notices.set(from, cond, active)
			}
		}
		if query.Get(string(condBacklog)) == "true" && m.srv.Leader() == m.srv.MemberID() {
			w.Header().Set(mayPauseHeader, strconv.FormatBool(m.grantPause(from)))
		}
		m.applyNotices()
		w.WriteHeader(http.StatusNoContent)
	})
}
