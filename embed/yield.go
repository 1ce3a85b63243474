package embed

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/quorate/quorate/internal/wait"
)

// Yield asks the member to transfer raft's leadership, if it leads and another voter is fit to lead. why is for the
// log. Yield does not wait.
func (m *Member) Yield(why string) {
	select {
	case m.yieldRequests <- why:
	default:
	}
}

// slowScore is the margin by which samples with a lagging leader must outnumber the others. There are ten samples per
// election timeout.
const slowScore = 10

// slowDiskDetector infers from raft's progress that the leader's disk is the slow one: it is still storing entries
// that a majority has already stored. Equally slow disks do not count.
type slowDiskDetector struct {
	score int
	stuck uint64 // the leader's last stored index in the previous sample, if it was behind; otherwise 0
}

// observe takes one sample, and reports whether the leader keeps the others waiting most of the time.
func (d *slowDiskDetector) observe(st raft.Status) bool {
	own, voters, ahead := st.Progress[st.ID].Match, st.Config.Voters.IDs(), 0
	for id := range voters {
		if st.Progress[id].Match > own {
			ahead++
		}
	}
	behind := ahead > len(voters)/2
	if behind && own == d.stuck {
		d.score = min(d.score+1, 2*slowScore)
	} else {
		d.score = max(d.score-1, 0)
	}
	d.stuck = 0
	if behind {
		d.stuck = own
	}
	return d.score >= slowScore
}

// Each new leader resets all leases to their full TTL. If stalls moved from one member to the next, and each
// transferred leadership at once, a dead holder's lock would never expire. So a member that has yielded accepts a
// leadership transfer only after a cooldown, which doubles each time.
const (
	minCooldown = 30 // election timeouts: three default TTLs
	maxCooldown = 32 * minCooldown
)

// A cooldown is the period in which a member that has yielded stays unfit.
type cooldown struct {
	until  time.Time
	length time.Duration
}

// next returns the cooldown of a member that yields now. A long time without yielding resets the doubling.
func (c cooldown) next(now time.Time, election time.Duration) cooldown {
	next := minCooldown * election
	if now.Sub(c.until) < maxCooldown*election {
		next = min(max(2*c.length, next), maxCooldown*election)
	}
	return cooldown{until: now.Add(next), length: next}
}

func (m *Member) inCooldown() bool {
	p := m.cooldown.Load()
	return p != nil && time.Now().Before(p.until)
}

// yieldWhenUnfit transfers leadership whenever this member is unfit to lead, until ctx is done.
func (m *Member) yieldWhenUnfit() {
	if m.private.Raft == nil {
		return
	}
	var slow slowDiskDetector
	var lastAttempt time.Time
	for m.ctx.Err() == nil {
		changed := m.srv.LeaderChangedNotify()
		var next <-chan time.Time // a follower or a sole voter need not poll often
		switch {
		case m.srv.Leader() != m.srv.MemberID():
			slow = slowDiskDetector{}
		case m.samples.last.Load().voterCount() < 2:
			next = time.After(10 * m.cfg.Election)
		default:
			next = time.After(m.cfg.Election / 10)
		}
		reason := ""
		select {
		case <-next:
		case reason = <-m.yieldRequests:
		case <-changed:
		case <-m.ctx.Done():
			return
		}
		st := m.private.Raft.Status()
		if st.RaftState != raft.StateLeader {
			continue
		}
		switch {
		case slow.observe(st):
			reason = "it writes its WAL much more slowly than the others: its disk or its CPUs are slow"
		case m.guard.low.Load():
			reason = "its disk is nearly full"
		}
		// A member that was elected during its cooldown leads until that is over.
		if reason != "" && !m.inCooldown() && time.Since(lastAttempt) >= m.cfg.Election {
			m.transferLeadership(st, reason)
			lastAttempt = time.Now()
		}
	}
}

// transferCandidates returns the other voters that are caught up, longest log first.
func transferCandidates(st raft.Status) (ids []uint64) {
	for id := range st.Config.Voters.IDs() {
		if p := st.Progress[id]; id != st.ID && p.State == tracker.StateReplicate && p.Match >= min(st.GetCommit(), st.Progress[st.ID].Match) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(st.Progress[b].Match, st.Progress[a].Match), cmp.Compare(a, b))
	})
	return ids
}

func (m *Member) transferLeadership(st raft.Status, reason string) {
	for _, id := range transferCandidates(st) {
		if fit, _, _ := m.queryFitness(id); !fit {
			continue
		}
		transferCtx, cancel := context.WithTimeout(m.ctx, 3*m.cfg.Election)
		err := m.HandOn(transferCtx, id)
		cancel()
		if err != nil && m.srv.Leader() == m.srv.MemberID() {
			m.log.Warn("failed to transfer raft leadership", "why", reason, "error", err)
			wait.Sleep(m.ctx, 3*m.cfg.Election) // raft drops all writes during an attempt
			return
		}
		next := cmp.Or(m.cooldown.Load(), &cooldown{}).next(time.Now(), m.cfg.Election)
		m.cooldown.Store(&next)
		m.log.Warn("transferred raft leadership", "why", reason)
		return
	}
}

// fitPath is the raft port's endpoint for whether a member is fit to lead. raft's progress shows only what a member
// has stored, not how much space it has, or how fast it applies the log.
const fitPath = "/quorate/fit"

// spaceHeader is set in the response of a member whose disk is nearly full.
const spaceHeader = "Quorate-Space-Low"

// queryFitness reports whether a peer is fit to lead, and whether its disk is nearly full. ok is false if it is
// unreachable. A member of an older version lacks the endpoint, and counts as fit.
func (m *Member) queryFitness(id uint64) (fit, spaceLow, ok bool) {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Election)
	defer cancel()
	resp := m.queryPeer(ctx, id, fitPath)
	if resp == nil {
		return false, false, false
	}
	return resp.StatusCode == http.StatusNoContent || resp.StatusCode == http.StatusNotFound, resp.Header.Get(spaceHeader) != "", true
}

// fitnessHandler serves fitPath, and passes other requests to next. A fit member has free space, is not in its
// cooldown, and soon applies all that it knows to be committed.
func (m *Member) fitnessHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != fitPath {
			next.ServeHTTP(w, r)
			return
		}
		status := http.StatusServiceUnavailable
		if m.guard.low.Load() {
			w.Header().Set(spaceHeader, "1")
		} else if !m.inCooldown() && !m.isStopping() && !m.gates.Rewrites.Running() {
			select {
			case <-m.srv.ApplyWaitCommit():
				status = http.StatusNoContent
			case <-time.After(m.cfg.Election / 2):
			case <-r.Context().Done():
			}
		}
		w.WriteHeader(status)
	})
}
