package leadership

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/quorate/quorate/internal/wait"
)

// A Transferer transfers leadership from an unfit leader to a voter that reports itself fit.
//
// While a leader waits for its disk it sends nothing, so every read and write in the cluster waits too. raft elects
// another leader only if one sync takes longer than an election timeout. And a leader with a full disk refuses the
// writes of all proxy nodes.
type Transferer struct {
	deps

	requests chan Request
	cooldown atomic.Pointer[cooldown] // nil until the first transfer
}

// NewTransferer returns a Transferer. It starts no goroutine; see Run.
func NewTransferer(c Config) *Transferer {
	return &Transferer{deps: newDeps(c), requests: make(chan Request, 1)}
}

// A Request asks for a leadership transfer.
type Request struct {
	Reason string // is logged
	// Healthy lets the transfer wait for the writes in flight. An unfit leader would keep the cluster waiting.
	Healthy bool
}

// RequestStepDown requests a transfer, if this member leads and another voter is fit. It does not block.
func (tr *Transferer) RequestStepDown(r Request) {
	select {
	case tr.requests <- r:
	default:
	}
}

// slowScore is the margin by which samples with a lagging leader must outnumber the others. There are ten samples per
// election timeout, unless the log is idle.
const slowScore = 10

// slowDiskDetector infers from raft's progress that the leader's disk is the slow one: it is still storing entries
// that a majority has already stored. Equally slow disks do not count.
type slowDiskDetector struct {
	score int
	stuck uint64 // the leader's last stored index in the previous sample, if it was behind; otherwise 0

	lastIndex   uint64 // the leader's last stored index in the previous sample
	idleSamples int    // consecutive samples in which no entry was stored or pending
}

// interval returns the time until the next sample. An idle log shows nothing about the disk, and frequent samples
// would be a large part of an idle leader's CPU use.
func (d *slowDiskDetector) interval(election time.Duration) time.Duration {
	if d.idleSamples >= 2*slowScore { // the score has fallen to zero by then
		return election
	}
	return election / 10
}

// observe takes one sample, and reports whether the leader keeps the others waiting most of the time.
func (d *slowDiskDetector) observe(st raft.Status) bool {
	own := st.Progress[st.ID].Match
	voters := st.Config.Voters.IDs()
	ahead := 0
	for id := range voters {
		if st.Progress[id].Match > own {
			ahead++
		}
	}
	d.idleSamples++
	if own != d.lastIndex || ahead > 0 {
		d.idleSamples = 0
	}
	d.lastIndex = own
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

func (tr *Transferer) inCooldown() bool {
	p := tr.cooldown.Load()
	return p != nil && time.Now().Before(p.until)
}

// Run transfers leadership whenever this member is unfit to lead, until ctx is done.
func (tr *Transferer) Run(ctx context.Context) {
	if tr.raft == nil {
		return
	}
	var slow slowDiskDetector
	var lastAttempt time.Time
	for ctx.Err() == nil {
		changed := tr.srv.LeaderChangedNotify()
		var next <-chan time.Time // a follower or a sole voter need not poll often
		switch {
		case tr.srv.Leader() != tr.srv.MemberID():
			slow = slowDiskDetector{}
		case len(tr.member.Voters()) < 2:
			next = time.After(10 * tr.election)
		default:
			next = time.After(slow.interval(tr.election))
		}
		var req Request
		select {
		case <-next:
		case req = <-tr.requests:
		case <-changed:
		case <-ctx.Done():
			return
		}
		st := tr.raft.Status()
		if st.RaftState != raft.StateLeader {
			continue
		}
		switch {
		case slow.observe(st):
			req = Request{Reason: "it writes its WAL much more slowly than the others: its disk or its CPUs are slow"}
		case tr.member.SpaceLow():
			req = Request{Reason: "its disk is nearly full"}
		}
		// A member that was elected during its cooldown leads until that is over.
		if req.Reason != "" && !tr.inCooldown() && time.Since(lastAttempt) >= tr.election {
			tr.transferLeadership(ctx, st, req)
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

func (tr *Transferer) transferLeadership(ctx context.Context, st raft.Status, req Request) {
	transfer := tr.member.StepDown
	if req.Healthy {
		transfer = tr.member.TransferLeadership
	}
	for _, id := range transferCandidates(st) {
		if !tr.isFit(ctx, id) {
			continue
		}
		transferCtx, cancel := context.WithTimeout(ctx, 3*tr.election)
		err := transfer(transferCtx, id)
		cancel()
		if err != nil && tr.srv.Leader() == tr.srv.MemberID() {
			tr.log.Warn("failed to transfer raft leadership", "why", req.Reason, "err", err)
			wait.Sleep(ctx, 3*tr.election) // raft drops all writes during an attempt
			return
		}
		next := cmp.Or(tr.cooldown.Load(), &cooldown{}).next(time.Now(), tr.election)
		tr.cooldown.Store(&next)
		tr.log.Warn("transferred raft leadership", "why", req.Reason)
		return
	}
}

// fitPath is the raft port's endpoint for whether a member is fit to lead. raft's progress shows only what a member
// has stored, not how much space it has, or how fast it applies the log.
const fitPath = "/quorate/fit"

// isFit reports whether a peer is reachable, and fit to lead.
func (tr *Transferer) isFit(ctx context.Context, id uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, tr.election)
	defer cancel()
	resp := tr.member.QueryPeer(ctx, id, fitPath)
	return resp != nil && resp.StatusCode == http.StatusNoContent
}

// FitnessHandler serves fitPath, and passes other requests to next. A fit member has free space, is not in its
// cooldown, and soon applies all that it knows to be committed.
func (tr *Transferer) FitnessHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != fitPath {
			next.ServeHTTP(w, r)
			return
		}
		status := http.StatusServiceUnavailable
		busy := tr.member.IsStopping() || tr.gates.Defrag.Running()
		if !tr.member.SpaceLow() && !tr.inCooldown() && !busy {
			select {
			case <-tr.srv.ApplyWaitCommit():
				status = http.StatusNoContent
			case <-time.After(tr.election / 2):
			case <-r.Context().Done():
			}
		}
		w.WriteHeader(status)
	})
}
