package embed

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quorate/quorate/embed/internal/raftport"
	"github.com/quorate/quorate/internal/majority"
)

// A quorumChecker keeps the record of a member's quorum. While heartbeats pass and the log is applied, they confirm the
// quorum at no further cost. Otherwise the checker makes a linearizable read. That read takes the path of a write: to
// the leader, to a majority, and through this member's log. The member's own writes confirm the quorum in between.
type quorumChecker struct {
	record  majority.Record
	beat    atomic.Bool               // a heartbeat was sent or answered since the last look
	beaten  atomic.Pointer[time.Time] // when that last happened
	resumed atomic.Pointer[time.Time] // when heartbeats last came back after an outage
	late    atomic.Pointer[lateness]
	voted   atomic.Pointer[time.Time] // see Voted
}

// A lateness measures how slow the member is. It adds up the durations of the late reads in one slow period. The
// constants lateAfter and latePeriod define "late" and "slow period". Failed elections count too; see afterVote.
//
// The quorum check alone does not reveal a slow member. If every read takes two seconds, the quorum stays confirmed,
// yet most calls of the process fail.
type lateness struct {
	sum  time.Duration
	last time.Time // when the last of them ended
}

const (
	lateAfter  = time.Second      // a read that takes so long is late
	latePeriod = 10 * time.Second // a slow period ends after this time without a late read
)

// after returns the lateness after a read that took so long. l may be nil.
func (l *lateness) after(took time.Duration, now time.Time) *lateness {
	switch {
	case took < lateAfter:
		return l
	case l == nil || now.Sub(l.last) >= latePeriod+took:
		return &lateness{took, now}
	}
	return &lateness{l.sum + took, now}
}

// afterVote returns the lateness after this member has voted. If the quorum has not been confirmed since the member's
// previous vote, the previous election has failed. That failure counts as one late read.
//
// This rule is for very slow disks, which make the leader change during every read. A read that spans a change of
// leader never counts as late. So without the rule, the member would stop counting as slow just when it is slowest.
func (l *lateness) afterVote(vote, formerVote, confirmed time.Time) *lateness {
	if !confirmed.Before(formerVote) {
		return l
	}
	return l.after(lateAfter, vote)
}

func (l *lateness) slow(now time.Time) bool {
	return l != nil && l.sum >= majority.Timeout && now.Sub(l.last) < latePeriod
}

// Slow reports whether the member's recent reads were slow, or several elections in which it voted have failed. A read
// counts only if the leader did not change during it. Slow never blocks.
func (m *Member) Slow() bool { return m.quorumChecker.late.Load().slow(time.Now()) }

const (
	checkEveryLeast = 250 * time.Millisecond // the shortest time between two looks
	// quorumReadEvery is the longest time between two reads. A member may answer heartbeats on a connection that
	// delivers nothing.
	quorumReadEvery = 5 * time.Second

	// etcd keeps a stream open with heartbeats that have only a type. It sends them to a dead leader too.
	linkHeartbeatSize = 2

	outageAfter = 2 * time.Second  // without a heartbeat
	outageFelt  = 12 * time.Second // the writes that have piled up are refused at first, and a refusal counts for ten seconds
)

// sent is called with each raft message that this member sends on a stream.
func (p *quorumChecker) sent(message []byte) {
	switch kind, _ := raftport.MessageType(message); kind {
	case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp:
		p.beat.Store(true)
		if len(message) <= linkHeartbeatSize {
			return
		}
		now := time.Now()
		last := p.beaten.Swap(&now)
		if last != nil && now.Sub(*last) > outageAfter {
			p.resumed.Store(&now)
		}
	case raftpb.MsgVote, raftpb.MsgVoteResp:
		p.voted.Store(new(time.Now()))
	}
}

// feelsOutage reports whether heartbeats are missing, or have come back only lately. Heartbeats still arrive over a link
// that is cut one way, so an unanswered read counts too. Load does not delay a read for that long, because admission
// control keeps the backlog of the log shorter than an election timeout.
func (p *quorumChecker) feelsOutage(election time.Duration) bool {
	heard := p.beaten.Load()
	silent := heard != nil && time.Since(*heard) > 2*election
	unanswered := p.record.Look().Waiting() > 2*election
	return silent || unanswered || p.justBack()
}

// justBack reports whether heartbeats or the quorum have come back only lately.
func (p *quorumChecker) justBack() bool {
	resumed := p.resumed.Load()
	heartbeatsBack := resumed != nil && time.Since(*resumed) < outageFelt
	return heartbeatsBack || time.Since(p.record.Look().Regained) < outageFelt
}

// Voted returns when the member last took part in a vote; zero if it never did. A vote begins only after
// a majority has answered the pre-vote, so raft's messages passed then. It never blocks.
func (m *Member) Voted() time.Time {
	if at := m.quorumChecker.voted.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// run looks twice in an election timeout, for as long as the member lives.
func (p *quorumChecker) run(m *Member) {
	t := time.NewTicker(max(m.cfg.Election/2, checkEveryLeast))
	defer t.Stop()
	var committed uint64 // at the look before
	var read, voted time.Time
	for m.life.Err() == nil {
		if vote := m.Voted(); vote.Sub(voted) >= lateAfter { // votes in quick succession may be for one election
			p.late.Store(p.late.Load().afterVote(vote, voted, p.record.Look().Proven))
			voted = vote
		}
		changed := m.srv.LeaderChangedNotify()
		keepsUp := p.beat.Swap(false) && m.srv.AppliedIndex() >= committed
		committed = m.srv.CommittedIndex()
		switch {
		case m.srv.Leader() == 0:
			p.record.Asked()
		case keepsUp && p.record.Sure() && !m.Slow() && time.Since(read) < quorumReadEvery:
			// A leader steps down at most two election timeouts after it last heard a majority.
			p.record.Overheard(time.Now().Add(-2 * m.cfg.Election))
		default:
			read = time.Now()
			term := m.srv.Term()
			if p.read(m); m.srv.Leader() != 0 && m.srv.Term() == term { // else it has waited for an election
				p.late.Store(p.late.Load().after(time.Since(read), time.Now()))
			}
		}
		select {
		case <-t.C:
		case <-changed:
		case <-m.life.Done():
		}
	}
}

// read makes one linearizable read.
func (p *quorumChecker) read(m *Member) {
	p.record.Asked()
	ctx, cancel := context.WithTimeout(m.life, majority.Timeout)
	defer cancel()
	if m.Prove(ctx) == nil {
		p.record.Proved()
		return
	}
	// A voter forgets a silent leader when it stands for election. A learner never stands, so it would
	// name that leader for ever. Forgetting is always safe: the leader's next message undoes it.
	if m.learns() && !p.beat.Load() && p.record.Look().Waiting() >= 2*m.cfg.Election {
		m.srv.Process(m.life, forget(uint64(m.srv.MemberID()), 0))
	}
}

// Prove returns nil once a majority has answered, the member has caught up, and its store answers. Unlike
// a read of Client, it ends with ctx also while the disk hangs.
func (m *Member) Prove(ctx context.Context) error {
	if err := m.srv.LinearizableReadNotify(ctx); err != nil {
		return err
	}
	b := m.pulse.take(func() error {
		_, err := m.client.Get(m.life, "\x00", clientv3.WithCountOnly(), clientv3.WithSerializable())
		return err
	})
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
