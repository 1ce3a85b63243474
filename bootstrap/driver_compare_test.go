package bootstrap_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

// checksumMember is a raftMember that takes part in comparisons. All such members have the same data.
type checksumMember struct {
	*raftMember
	slow     atomic.Bool                  // checksums time out
	alarmed  atomic.Bool                  // etcd's CORRUPT alarm is raised
	streamOf atomic.Pointer[rules.RaftID] // a member that has a raft stream to this one
}

func (m *checksumMember) Check(ctx context.Context, c rules.Check) (rules.Check, error) {
	c.Witness = true
	c.Applied = rules.AppliedRevision{Revision: 1, From: 1, To: 1}
	if m.slow.Load() {
		<-ctx.Done()
		return c, ctx.Err()
	}
	c.Sum = 7
	return c, nil
}

func (m *checksumMember) History([]uint64) *rules.History {
	return &rules.History{Cluster: 1, Member: m.Raft().ID}
}

func (m *checksumMember) Alarm(_ context.Context, raise bool, _ []rules.RaftID) error {
	if raise {
		m.w.t.Error("writes are stopped")
	}
	m.alarmed.Store(raise)
	return nil
}

func (m *checksumMember) Alarmed() bool { return m.alarmed.Load() }

func (m *checksumMember) Raft() rules.Raft {
	r := m.raftMember.Raft()
	if id := m.streamOf.Load(); id != nil {
		r.Links = []rules.RaftID{*id}
	}
	return r
}

func (m *checksumMember) RecordCorruption(corruption string, _ bool) {
	m.w.t.Error("a member stops:", corruption)
}

// restartWithChecksums restarts the node with a checksumMember.
func restartWithChecksums(t *testing.T, n *vnode) *checksumMember {
	n.stop()
	m := &checksumMember{raftMember: n.raft}
	d, err := bootstrap.StartDriver(bootstrap.DriverConfig{State: n.state, Boot: n.boot, Save: n.save, Own: n.own, Seeds: n.seeds,
		Member: m, Probe: n.probe, Gossip: n.gossip})
	if err != nil {
		t.Fatal(err)
	}
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.driver = d
	return m
}

// A member that is too slow for its checksums continues. Only its node shows the problem, until a checksum succeeds.
func TestSlowChecksumShowsInStatus(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		startThree(w)
		var last *checksumMember
		for _, n := range w.all {
			last = restartWithChecksums(t, n)
		}
		last.slow.Store(true)
		shows := func(n *vnode) bool {
			return slices.ContainsFunc(n.driver.Status().Problems, func(p problem.Problem) bool { return p.Code == "data-unchecked" })
		}
		time.Sleep(17 * time.Minute) // a checksum may take five
		for _, n := range w.all {
			if shows(n) != (n == last.vnode) {
				t.Errorf("%s has the problems %v", n.own.Name, n.driver.Status().Problems)
			}
		}
		last.slow.Store(false)
		time.Sleep(6 * time.Minute)
		if shows(last.vnode) {
			t.Error("the problem was not cleared")
		}
	})
}

// Two voters that agree lift the alarm while the third is down, but not while its member still takes part in raft.
func TestAlarmEndsWithoutMissingVoter(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		startThree(w)
		var all []*checksumMember
		for _, n := range w.all {
			all = append(all, restartWithChecksums(t, n))
		}
		time.Sleep(time.Minute)
		at := slices.IndexFunc(all, func(m *checksumMember) bool { return m.c.leads(m.vnode) })
		leader, missing := all[at], all[(at+1)%len(all)]
		leader.streamOf.Store(new(missing.Raft().ID))
		missing.stop()
		leader.alarmed.Store(true)
		time.Sleep(time.Minute)
		if !leader.Alarmed() {
			t.Fatal("the alarm was lifted without a member that has a raft stream")
		}
		leader.streamOf.Store(nil)
		w.until("the alarm is lifted", time.Minute, func() bool { return !leader.Alarmed() })
	})
}
