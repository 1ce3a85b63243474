package diagnosis

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/fallback"
)

// A voterTally counts the voters that respond to the cluster RPC.
type voterTally struct {
	voters     int
	present    int      // including this node
	absent     []string // names, for display
	unhealthy  int      // present voters whose members do not work
	memberless []string // those of them that run no member
}

func (t voterTally) hasMajority() bool { return t.present > t.voters/2 }

// moreFailuresText describes how many further failures the cluster tolerates.
func (t voterTally) moreFailuresText() string {
	switch spare := t.present - t.unhealthy - (t.voters/2 + 1); {
	case spare <= 0:
		return "one more failure loses quorum"
	case spare == 1:
		return "the cluster tolerates one more failure"
	default:
		return fmt.Sprintf("the cluster tolerates %d more failures", spare)
	}
}

// tallyVoters counts the voters on etcd's list. A node that responds to the cluster RPC
// is counted as present, though its raft may not get through.
func (f Facts) tallyVoters() voterTally {
	var t voterTally
	for _, m := range f.List {
		if m.Learner {
			continue
		}
		t.voters++
		if m.ID == f.Member.ID {
			t.present++
			continue
		}
		n := f.node(m)
		if n != nil && n.Responds {
			t.present++
			if f.outageOf(n) != "" {
				t.unhealthy++
			}
			if lacksMember(n) {
				t.memberless = append(t.memberless, nameOf(m, n))
			}
			continue
		}
		t.absent = append(t.absent, nameOf(m, n))
	}
	slices.Sort(t.absent)
	slices.Sort(t.memberless)
	return t
}

// node returns what the driver knows of a member, or nil. A member that has
// never started has no name in etcd's list, and is found by its peer URL.
func (f Facts) node(m embed.MemberInfo) *bootstrap.NodeStatus {
	if f.Driver == nil {
		return nil
	}
	at := slices.IndexFunc(f.Driver.Nodes, func(n bootstrap.NodeStatus) bool {
		return m.Name == n.ID || (m.Name == "" && slices.Contains(m.PeerURLs, n.Founder.PeerURL))
	})
	if at < 0 {
		return nil
	}
	return &f.Driver.Nodes[at]
}

// nameOf returns a member's name and address, for display.
func nameOf(m embed.MemberInfo, n *bootstrap.NodeStatus) string {
	name, addr := m.Name, ""
	if len(m.PeerURLs) > 0 {
		if u, err := url.Parse(m.PeerURLs[0]); err == nil {
			addr = u.Host
		}
	}
	if n != nil {
		if n.Name != "" {
			name = n.Name
		}
		if n.Founder.Gossip.IsValid() {
			addr = n.Founder.Gossip.String()
		}
	}
	switch {
	case name == "":
		return addr
	case addr == "":
		return name
	}
	return name + " (" + addr + ")"
}

func (f Facts) hasActiveMember() bool { return f.Running && f.Phase != Stopped && f.Phase != Blocked }

func (f Facts) polledWithin(d time.Duration) bool {
	return f.Driver != nil && f.Now.Sub(f.Driver.ProbedAt) < d
}

// noQuorumProblem reports a missing leader: immediately if too few voters are reachable, and otherwise after
// LeaderlessGrace.
func (f Facts) noQuorumProblem() (problem.Problem, bool) {
	if !f.hasActiveMember() {
		return problem.Problem{}, false
	}
	t := f.tallyVoters()
	absenceConfirmed := f.lostMajority() || f.Leaderless >= absentGrace || f.polledWithin(f.Leaderless)
	switch {
	case f.Member.Leader != 0 && !f.lostMajority():
		return f.suspectQuorumProblem(t)
	case f.quorumCheckTimedOut() && f.leaderStopped() && !f.Proxy.Active:
		return problem.Problem{Code: "no-quorum", What: "no quorum: the leader has stopped working",
			Why: "no member is running on " + strings.Join(t.memberless, ", ") + "; writes need a quorum", Do: adviceCheckMachine}, true
	case f.Member.Leader != 0 && (t.hasMajority() || len(t.absent) == 0):
		if f.quorumCheckTimedOut() && f.hasNewLeader() && !f.Proxy.Active {
			return problem.Problem{Code: "no-quorum", What: "a new leader was just elected, and has not responded yet",
				Why: "a new raft leader first commits the entries of the previous term", Do: "wait a second and check again with peer status"}, true
		}
		return problem.Problem{}, false // see slowMemberProblem
	case f.Member.Leader == 0 && f.FallbackCause == fallback.Partitioned && f.Majority.Lost == nil:
		return problem.Problem{
			Code: "no-quorum",
			What: "replication does not reach this machine, so it forwards requests to others",
			Why: "its member has no raft leader, while the others respond to the cluster RPC and have one, so the raft port is blocked; " +
				"the cluster lacks this member",
			Do: "open the raft port (4782 by default) for TCP between the nodes",
		}, true
	case !t.hasMajority() && len(t.absent) > 0 && absenceConfirmed:
		return problem.Problem{
			Code: "no-quorum",
			What: fmt.Sprintf("no quorum: %d of %d machines are reachable", t.present, t.voters),
			Why:  strings.Join(t.absent, ", ") + " unreachable; writes need a quorum",
			Do:   "start the missing ones, or see why they cannot be reached: peer status there",
		}, true
	case f.Leaderless >= LeaderlessGrace:
		p := problem.Problem{
			Code: "no-quorum",
			What: "this machine cannot reach a quorum",
			Why:  "no raft leader is known: a majority of the voters is unreachable, or an election is in progress",
			Do:   "wait a second and check again with peer status; then see which members are down",
		}
		if f.electionsFail() {
			p.Why, p.Do = "raft messages arrive, but each election takes longer than timing.election", "see the problem member-slow"
		} else if len(t.memberless) > 0 && t.present-len(t.memberless) <= t.voters/2 {
			p.Why, p.Do = "no member is running on "+strings.Join(t.memberless, ", ")+"; writes need a quorum", adviceCheckMachine
		} else if t.voters > 1 && t.hasMajority() {
			p.Why = fmt.Sprintf("%d of %d voters, a majority, respond to the cluster RPC, "+
				"so an election is in progress or the raft port is blocked between them", t.present, t.voters)
			p.Do = "wait a second and check again with peer status; then open the raft port (4782 by default) for TCP between the nodes"
		}
		return p, true
	}
	return problem.Problem{}, false
}

// lostMajority reports whether this node has confirmed a majority before, and no longer can.
func (f Facts) lostMajority() bool { return f.Majority.Lost != nil && !f.Majority.Proven.IsZero() }

// quorumCheckTimedOut reports whether this node has lost its majority because its quorum checks timed out. A member
// that has just restarted, as for a restore, has no confirmed majority either.
func (f Facts) quorumCheckTimedOut() bool {
	return f.lostMajority() && f.Now.Sub(f.Majority.Proven) >= majority.Timeout
}

// hasNewLeader reports whether this member has only just learned of a leader. Reads and writes that have waited
// long have then waited for the election. They say nothing about load or disks.
func (f Facts) hasNewLeader() bool { return f.LeaderKnownFor < LeaderlessGrace }

// electionsFail reports whether elections begin and choose no leader. A vote, unlike a pre-vote, must be on
// disk before it is sent, so slow disks are the likely cause.
func (f Facts) electionsFail() bool {
	return f.Leaderless >= LeaderlessGrace && !f.Voted.IsZero() && f.Now.Sub(f.Voted) < min(f.Leaderless+time.Second, MissingGrace)
}

const (
	checkDisk        = "see what keeps the disk and the CPUs busy, and whether the kernel reports disk errors: dmesg"
	checkCableOrDisk = "if this is intermittent, or other machines cannot reach this one, check its network cable and its firewall; otherwise " + checkDisk
)

// slowMemberProblem returns the problem of a member that responds late or not at all, although it is not cut off.
func (f Facts) slowMemberProblem() (problem.Problem, bool) {
	if !f.Running || f.Phase != Running {
		return problem.Problem{}, false
	}
	t := f.tallyVoters()
	tooFewReachable := !t.hasMajority() && len(t.absent) > 0
	if f.Member.Leader == 0 {
		// electionsFail detects failing elections only after some time without a leader. To bridge that time, keep
		// reporting a member that was already slow, unless too few voters respond.
		stillSlow := f.Slow && !tooFewReachable
		if !f.electionsFail() && !stillSlow {
			return problem.Problem{}, false
		}
		return problem.Problem{Code: "member-slow", What: "the machines are too slow to elect a leader",
			Why: "each vote must be on disk and arrive within timing.election; most likely the disks or CPUs take longer, but the network may be the cause too",
			Do:  checkDisk + "; if they are healthy, check the network"}, true
	}
	if f.FallbackCause == fallback.Slow {
		return problem.Problem{
			Code: "member-slow",
			What: "this machine is lagging, so it forwards requests to others",
			Why:  "it serves reads much more slowly than another member; the cause is unknown: a network partition, packet loss, or a slow disk or CPU",
			Do:   checkCableOrDisk,
		}, true
	}
	late := f.Slow || (f.quorumCheckTimedOut() && !f.hasNewLeader())
	hasOtherCause := f.leaderStopped() || tooFewReachable
	if !late || f.Proxy.Active || hasOtherCause {
		return problem.Problem{}, false
	}
	return problem.Problem{Code: "member-slow", What: "this machine responds slowly or not at all",
		Why: "the disk or the CPUs are too slow, here or on the leader, or the network is losing packets", Do: checkCableOrDisk}, true
}

// suspectQuorumProblem reports that too few voters are reachable although raft knows a leader. A leader without quorum
// steps down within an election timeout. If quorum checks keep succeeding, only the cluster RPC is blocked.
func (f Facts) suspectQuorumProblem(t voterTally) (problem.Problem, bool) {
	if t.hasMajority() || len(t.absent) == 0 || !f.polledWithin(f.LeaderKnownFor) {
		return problem.Problem{}, false
	}
	if f.LeaderKnownFor >= MissingGrace && f.minUnreachableFor() >= MissingGrace {
		return problem.Problem{
			Code: "rpc-blocked",
			What: fmt.Sprintf("%d of %d machines do not respond to the cluster RPC: %s", len(t.absent), t.voters, strings.Join(t.absent, ", ")),
			Why:  "raft still reaches a quorum",
			Do:   "open the cluster RPC port (4781 by default) for TCP between the nodes",
		}, true
	}
	return problem.Problem{
		Code: "no-quorum",
		What: fmt.Sprintf("quorum is unconfirmed: %d of %d machines are reachable", t.present, t.voters),
		Why:  strings.Join(t.absent, ", ") + " unreachable; writes need a quorum",
		Do:   "start the missing ones, or see why they cannot be reached: peer status there",
	}, true
}

// minUnreachableFor returns the shortest outage among the unreachable voters.
func (f Facts) minUnreachableFor() time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for _, m := range f.List {
		if n := f.node(m); !m.Learner && n != nil && !n.Responds {
			shortest = min(shortest, n.RPCFor)
		}
	}
	return shortest
}

const orCheckLogs = ", or check the logs and the status there: peer status"

// missingMembers returns the problems of a cluster that works without some of its members. The
// field What does not change while the same members are missing.
func (f Facts) missingMembers() (ps []problem.Problem) {
	polled := f.Driver != nil && !f.Driver.ProbedAt.IsZero()
	if !f.hasActiveMember() || f.Member.Leader == 0 || !polled {
		return nil
	}
	t := f.tallyVoters()
	if !t.hasMajority() {
		return nil // noQuorumProblem names them
	}
	verb := func(n int) string {
		if n == 1 {
			return "is"
		}
		return "are"
	}
	if names, why, total := f.unreachableMembers(false); len(names) > 0 {
		ps = append(ps, problem.Problem{
			Code: "voter-missing",
			What: fmt.Sprintf("%d of %d machines %s unreachable: %s", len(names), total, verb(len(names)), strings.Join(names, ", ")),
			Why:  why + "; degraded: " + t.moreFailuresText(),
			Do:   "start " + strings.Join(names, ", ") + orCheckLogs,
		})
	}
	if names, why, total := f.unreachableMembers(true); len(names) > 0 {
		ps = append(ps, problem.Problem{
			Code: "learner-missing",
			What: fmt.Sprintf("%d of %d standby machines %s unreachable: %s", len(names), total, verb(len(names)), strings.Join(names, ", ")),
			Why:  why + "; quorum is not affected: a learner has no vote",
			Do:   "start " + strings.Join(names, ", ") + orCheckLogs,
		})
	}
	return ps
}

// unreachableMembers returns the names of the voters, or learners, that have not responded for at least
// f.UnreachableTimeout. It also returns the causes, and the total number of voters or learners.
func (f Facts) unreachableMembers(learners bool) (names []string, why string, total int) {
	var causes []string
	for _, m := range f.List {
		if m.Learner != learners {
			continue
		}
		total++
		if n := f.node(m); m.ID != f.Member.ID && n != nil && !n.Responds && n.RPCFor >= f.UnreachableTimeout {
			names = append(names, cmp.Or(n.Name, m.Name))
			cause := n.RPCText
			if _, last, ok := strings.CutLast(cause, ": "); ok {
				cause = last // "connection refused", without the addresses
			}
			causes = append(causes, nameOf(m, n)+": "+cmp.Or(cause, "no response"))
		}
	}
	slices.Sort(names)
	slices.Sort(causes)
	return names, strings.Join(causes, "; "), total
}

// DescribeMissing names the missing nodes, for errors about quorum.
func (f Facts) DescribeMissing() string {
	if p, slow := f.slowMemberProblem(); slow && !f.Proxy.Active {
		return p.What
	}
	if f.Running && !f.Proxy.Upstream.IsValid() {
		t := f.tallyVoters()
		if len(t.absent) == 0 {
			return fmt.Sprintf("this member has no raft leader among %d voters", t.voters)
		}
		return fmt.Sprintf("%d of %d voters are reachable; missing: %s", t.present, t.voters, strings.Join(t.absent, ", "))
	}
	if f.Driver == nil {
		return "the member of this node has not started"
	}
	var texts []string
	for _, p := range append(slices.DeleteFunc(slices.Clone(f.Driver.Problems), irrelevantToProxy), f.proxyNodeProblems()...) {
		texts = append(texts, p.What)
	}
	switch {
	case len(texts) > 0:
		return strings.Join(texts, "; ")
	case f.Proxy.Upstream.IsValid():
		return "this node forwards requests to " + f.nameAt(f.Proxy.Upstream) + ", which cannot reach a quorum"
	case f.Proxy.Active:
		return "this node is not connected to any member yet"
	}
	return "this node is not in a cluster yet"
}

// UnsettledReason explains, for error messages, why the node is not settled.
func (f Facts) UnsettledReason() string {
	if t := f.tallyVoters(); len(t.absent) > 0 {
		return fmt.Sprintf("%d of %d voters are reachable; missing: %s", t.present, t.voters, strings.Join(t.absent, ", "))
	}
	for _, x := range f.List {
		if x.ID == f.Member.ID && x.Learner {
			return "it is a learner, and has not been promoted yet"
		}
	}
	return "the leader has not seen all voters yet"
}

// soleVoterProblem reports a cluster with one voter that is configured for more. Only that voter reports it. A single node
// has no driver, and a pair has one voter by design.
func (f Facts) soleVoterProblem() (problem.Problem, bool) {
	wantsMore := f.Driver != nil && !f.Paired && f.Voters > 1
	leads := f.Phase == Running && f.Member.Leader != 0 && f.Member.Leader == f.Member.ID
	if !wantsMore || !leads || f.tallyVoters().voters != 1 {
		return problem.Problem{}, false
	}
	return problem.Problem{
		Code: "voter-alone",
		What: "the cluster depends on this machine alone, and stops if it fails",
		Why:  fmt.Sprintf("it is the only voter, of %d that are configured; the others were lost, have left, or have not joined yet", f.Voters),
		Do:   `start or replace the other machines; if one voter is intended, set "voters" to 1 on all machines and restart them`,
	}, true
}
