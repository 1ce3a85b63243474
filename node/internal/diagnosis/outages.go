package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
)

// An outage is why a member does not work although its node answers. The texts are for Member.State.
type outage string

const (
	noMember  outage = "its node runs without it"
	unreached outage = "raft does not reach it"
	stalled   outage = "applies nothing"
)

// How long the answers of a node must show an outage before it is a problem.
const (
	noMemberGrace = 3 * time.Second // a node answers a moment before its member has started
	stalledGrace  = 8 * time.Second // more than a round, so that the last answer was not merely early
)

// An OutagePeriod is the time for which a node's answers have shown the same outage.
type OutagePeriod struct {
	outage  outage
	applied uint64
	since   time.Time
}

// OutagePeriods has the periods of the other members, by node ID. One goroutine calls Note, and any may call All.
type OutagePeriods struct {
	all atomic.Pointer[map[string]OutagePeriod]
}

// All returns the periods. The caller must not change them.
func (s *OutagePeriods) All() map[string]OutagePeriod {
	if all := s.all.Load(); all != nil {
		return *all
	}
	return nil
}

// Note takes the answers of the driver's last round.
func (s *OutagePeriods) Note(f Facts) {
	was, all := s.All(), map[string]OutagePeriod{}
	for _, m := range f.List {
		n := f.node(m)
		if n == nil || n.Answer == nil {
			continue
		}
		now := OutagePeriod{applied: n.Answer.Applied, since: f.Now}
		switch {
		case lacksMember(n):
			now.outage = noMember
		case f.Member.Leader != 0 && now.applied != 0 && now.applied < f.Member.Applied: // 0: a new member gets its first copy
			now.outage = stalled
		default:
			continue
		}
		if old := was[n.ID]; old.outage == now.outage && old.applied == now.applied {
			now = old
		}
		all[n.ID] = now
	}
	s.all.Store(&all)
}

// lacksMember reports whether the node has just said that no member runs on it. Older builds do not say so.
func lacksMember(n *bootstrap.NodeStatus) bool {
	return n.Answer != nil && n.Answer.Changes && n.Answer.Runs == 0
}

// outageOf returns the lasting outage of another node's member, or "". Only the time up to the last answer
// counts, so a node that has not been asked again is not blamed.
func (f Facts) outageOf(n *bootstrap.NodeStatus) outage {
	if n == nil || !n.RPC {
		return ""
	}
	period := f.OutagePeriods[n.ID]
	switch lasted := f.Driver.Asked.Sub(period.since); {
	case period.outage == noMember && lacksMember(n) && lasted >= max(noMemberGrace, f.SilenceTimeout):
		return noMember
	case n.Leaderless && f.Led-f.Now.Sub(f.Driver.Asked) >= LeaderlessGrace: // during an election no node knows a leader
		return unreached
	case period.outage == stalled && n.Answer != nil && n.Answer.Applied == period.applied && lasted >= max(stalledGrace, f.SilenceTimeout):
		return stalled
	}
	return ""
}

// What a problem calls voters and learners in its first sentence, which customers read.
const (
	ofVoters   = "machines"
	ofLearners = "standby machines"
)

// out returns the voters, or learners, that have this outage, as in "1 of 3 machines: box2"; "" if there is none.
func (f Facts) out(why outage, role string) string {
	var names []string
	of := 0
	for _, m := range f.List {
		if m.Learner != (role == ofLearners) {
			continue
		}
		of++
		if m.ID != f.Member.ID && f.outageOf(f.node(m)) == why {
			names = append(names, nameOf(m, f.node(m)))
		}
	}
	if names == nil {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("%d of %d %s: %s", len(names), of, role, strings.Join(names, ", "))
}

const (
	lookThere = "check that machine and its logs: peer status"
	openRaft  = "open the raft port (4782 by default) for TCP between the nodes"
	checkWay  = "unless it is receiving a large raft snapshot, check the disk of that machine and the network to it"
)

// outages returns the problems of a cluster that works without some members whose nodes answer.
func (f Facts) outages() (ps []problem.Problem) {
	if !f.Running || f.Phase == Stopped || f.Phase == Blocked || f.Member.Leader == 0 {
		return nil
	}
	const (
		without    = "they respond to the cluster RPC, and report that their member has stopped or could not start"
		leaderless = "they respond to the cluster RPC, and report no raft leader"
		behind     = "they respond to the cluster RPC, but their applied index does not advance"
		noVote     = "; quorum is not affected: a learner has no vote"
	)
	works := "; degraded: " + f.votersPresent().more()
	// If another member knows no leader, that member's raft port may be blocked. But a slow disk on the leader delays
	// the heartbeats, and has the same effect. So do not blame the port if the local member is affected too: if it is
	// slow, or has lost its majority.
	blamesPort := !f.Slow && !f.lostMajority()
	if who := f.out(noMember, ofVoters); who != "" {
		ps = append(ps, problem.Problem{Code: "voter-no-member", What: "no member is running on " + who, Why: without + works, Do: lookThere})
	}
	if who := f.out(unreached, ofVoters); who != "" && blamesPort {
		ps = append(ps, problem.Problem{Code: "voter-cut-off", What: "replication does not reach " + who, Why: leaderless + works, Do: openRaft})
	}
	if who := f.out(stalled, ofVoters); who != "" {
		ps = append(ps, problem.Problem{Code: "voter-stalled", What: "replication is stalled on " + who, Why: behind + works, Do: checkWay})
	}
	if who := f.out(noMember, ofLearners); who != "" {
		ps = append(ps, problem.Problem{Code: "learner-no-member", What: "no member is running on " + who, Why: without + noVote, Do: lookThere})
	}
	if who := f.out(unreached, ofLearners); who != "" && blamesPort {
		ps = append(ps, problem.Problem{Code: "learner-cut-off", What: "replication does not reach " + who, Why: leaderless + noVote, Do: openRaft})
	}
	if who := f.out(stalled, ofLearners); who != "" {
		ps = append(ps, problem.Problem{Code: "learner-stalled", What: "replication is stalled on " + who, Why: behind + noVote, Do: checkWay})
	}
	return ps
}

// broken returns, by node ID, why members do not work. The leader may still count them as up to date.
func (f Facts) broken(s Status) map[string]string {
	why := map[string]string{}
	note := func(id string, ps []problem.Problem) {
		for _, p := range ps {
			why[id] = cmp.Or(why[id], problem.RowOf(p.Code).Unfit)
		}
	}
	for i := range f.Driver.Nodes {
		n := &f.Driver.Nodes[i]
		if why[n.ID] = string(f.outageOf(n)); lacksMember(n) { // at once: a person may be about to switch off
			why[n.ID] = string(noMember)
		}
	}
	note(s.ID, s.Problems)
	for _, m := range s.Others {
		note(m.ID, m.Problems)
	}
	return why
}
