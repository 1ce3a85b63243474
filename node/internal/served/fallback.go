package served

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/node/internal/fallback"
)

// A fallbackState lets the members of other nodes serve this process while its own member is unfit. Package fallback
// has the rule. Run owns it.
type fallbackState struct {
	fallback.Judge
	route *route
	low   time.Time // since when the member refuses writes for its disk; zero if it does not
}

// signs returns what the node sees of its member m.
func (s *fallbackState) signs(m *embed.Member, leaderless time.Duration) fallback.Signs {
	status := m.Status()
	signs := fallback.Signs{Leaderless: leaderless, Unanswered: m.Proof().Look().Waiting(), Leads: status.Leader == status.ID, Leader: status.Leader}
	if status.Leader == 0 {
		signs.Leaderless = max(leaderless, 1) // the state loop may not have seen it yet
	}
	if !status.SpaceLow {
		s.low = time.Time{}
		return signs
	}
	if s.low.IsZero() {
		s.low = time.Now()
	}
	signs.DiskLow = max(time.Since(s.low), 1)
	return signs
}

// try returns a remote connection if other members serve better than m does. Otherwise it returns nil.
func (s *fallbackState) try(ctx context.Context, m *embed.Member, signs fallback.Signs) *clientslot.Uplink {
	cause := s.Suspects(signs, time.Now())
	if cause == fallback.None {
		return nil
	}
	if up := s.route.openRemote(ctx); up != nil {
		if isBetter(ctx, up, m, cause, signs.Leads) {
			s.Leaves(cause, time.Now())
			return up
		}
		up.Close()
	}
	s.Stays(time.Now())
	return nil
}

// isBetter reports whether up serves better than m, which is suspected for that cause.
func isBetter(ctx context.Context, up *clientslot.Uplink, m *embed.Member, cause fallback.Cause, leads bool) bool {
	limit, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	switch {
	case up.Read(limit) != nil:
		return false
	case cause == fallback.CutOff:
		return m.Status().Leader == 0 // else it was only an election
	case cause == fallback.Slow && !race(ctx, m.Prove, up.Read).Lags():
		return false
	case leads: // all writes and renewals would still wait for this member
		m.Yield("it serves reads much more slowly than another member")
		return false
	}
	limit, cancel = context.WithTimeout(ctx, leaderWait)
	defer cancel()
	return up.ProveWay(limit) == nil
}

// returns reports whether m should serve the process again, instead of up. A member that was cut
// off knows a leader long before it has caught up, and all calls would wait for that.
func (s *fallbackState) returns(ctx context.Context, m *embed.Member, signs fallback.Signs, up *clientslot.Uplink) bool {
	others := fallback.Serve
	switch lost := up.Fact().Lost; {
	case errors.Is(lost, majority.ErrNoWay):
		others = fallback.ReadsOnly
	case lost != nil || s.route.stranded():
		others = fallback.Fail
	}
	return s.Returns(signs, others, func() fallback.Race { return race(ctx, m.Prove, up.Read) }, time.Now())
}

// race makes a linearizable read on the own member, and one on another. It ends as soon as the own one lags for
// sure, since the leases of this process run out meanwhile.
func race(ctx context.Context, own, other func(context.Context) error) (r fallback.Race) {
	ctx, cancel := context.WithTimeout(ctx, fallback.RaceLimit)
	defer cancel()
	began := time.Now()
	took := func(read func(context.Context) error) time.Duration {
		if read(ctx) != nil {
			return fallback.RaceLimit
		}
		return time.Since(began)
	}
	ownTime := make(chan time.Duration, 1)
	go func() { ownTime <- took(own) }()
	r.Other = took(other)
	decided := time.AfterFunc(fallback.Decided(r.Other)-time.Since(began), cancel)
	defer decided.Stop()
	r.Own = <-ownTime
	return r
}
