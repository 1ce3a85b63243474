package proxy

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/node/internal/fallback"
)

// A fallbackState applies the fallback policy to the local member. Only Run's goroutine uses it.
type fallbackState struct {
	fallback.Policy
	route        *route
	diskLowSince time.Time // zero unless the member rejects writes for lack of disk space
}

func (s *fallbackState) observe(m *embed.Member, leaderless time.Duration) fallback.Symptoms {
	status := m.Status()
	symptoms := fallback.Symptoms{Leaderless: leaderless, PendingRead: m.Proof().State().Waiting(), IsLeader: status.Leader == status.ID, Leader: status.Leader}
	if status.Leader == 0 {
		symptoms.Leaderless = max(leaderless, 1) // the state loop may not have seen it yet
	}
	if !status.SpaceLow {
		s.diskLowSince = time.Time{}
		return symptoms
	}
	if s.diskLowSince.IsZero() {
		s.diskLowSince = time.Now()
	}
	symptoms.DiskLow = max(time.Since(s.diskLowSince), 1)
	return symptoms
}

// maybeFallBack returns a remote connection if m is unhealthy and remote members perform better. Otherwise it returns
// nil.
func (s *fallbackState) maybeFallBack(ctx context.Context, m *embed.Member, symptoms fallback.Symptoms) *router.Remote {
	cause := s.Evaluate(symptoms, time.Now())
	if cause == fallback.None {
		return nil
	}
	if up := s.route.openRemote(ctx); up != nil {
		if remoteIsBetter(ctx, up, m, cause, symptoms.IsLeader) {
			s.RecordFallback(cause, time.Now())
			return up
		}
		up.Close()
	}
	s.BackOff(time.Now())
	return nil
}

// remoteIsBetter reports whether up performs better than m with respect to cause.
func remoteIsBetter(ctx context.Context, up *router.Remote, m *embed.Member, cause fallback.Cause, isLeader bool) bool {
	readCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	switch {
	case up.Read(readCtx) != nil:
		return false
	case cause == fallback.Partitioned:
		return m.Status().Leader == 0 // else it was only an election
	case cause == fallback.Slow && !compareLatency(ctx, m.Prove, up.Read).LocalLags():
		return false
	case isLeader: // all writes and renewals would still wait for this member
		m.RequestStepDown("it serves reads much more slowly than another member")
		return false
	}
	readCtx, cancel = context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return up.ProveWay(readCtx) == nil
}

// shouldSwitchBack reports whether to use m again. Knowing a leader is not enough: after a partition, requests would
// wait until m has caught up.
func (s *fallbackState) shouldSwitchBack(ctx context.Context, m *embed.Member, symptoms fallback.Symptoms, up *router.Remote) bool {
	others := fallback.RemoteHealthy
	switch lost := up.Fact().Lost; {
	case errors.Is(lost, majority.ErrLeaderUnreachable):
		others = fallback.RemoteReadOnly
	case lost != nil || s.route.isDisconnected():
		others = fallback.RemoteDown
	}
	return s.ShouldSwitchBack(symptoms, others, func() fallback.Latencies { return compareLatency(ctx, m.Prove, up.Read) }, time.Now())
}

// compareLatency times two concurrent linearizable reads. It returns as soon as the local one is known to lag,
// because this process's leases are running out meanwhile.
func compareLatency(ctx context.Context, local, remote func(context.Context) error) (r fallback.Latencies) {
	ctx, cancel := context.WithTimeout(ctx, fallback.ProbeTimeout)
	defer cancel()
	start := time.Now()
	measure := func(read func(context.Context) error) time.Duration {
		if read(ctx) != nil {
			return fallback.ProbeTimeout
		}
		return time.Since(start)
	}
	localLatency := make(chan time.Duration, 1)
	go func() { localLatency <- measure(local) }()
	r.Remote = measure(remote)
	decided := time.AfterFunc(fallback.LagThreshold(r.Remote)-time.Since(start), cancel)
	defer decided.Stop()
	r.Local = <-localLatency
	return r
}
