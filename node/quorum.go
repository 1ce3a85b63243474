package node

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
)

// votersPresent says which voters answered the cluster RPC.
type votersPresent struct {
	voters  int
	present int      // including this node
	absent  []string // names, for people
	cutOff  []string // present voters that raft's leader does not reach
}

func (t votersPresent) majority() bool { return t.present > t.voters/2 }

// more says, for people, how many further failures the cluster survives.
func (t votersPresent) more() string {
	switch spare := t.present - len(t.cutOff) - (t.voters/2 + 1); {
	case spare <= 0:
		return "no further failure"
	case spare == 1:
		return "one further failure"
	default:
		return fmt.Sprintf("%d further failures", spare)
	}
}

// votersPresent counts the voters on etcd's list. A node that answers the cluster RPC
// is counted as present, though its raft may not get through.
func (f facts) votersPresent() votersPresent {
	var t votersPresent
	for _, m := range f.list {
		if m.Learner {
			continue
		}
		t.voters++
		if m.ID == f.member.ID {
			t.present++
			continue
		}
		n := f.node(m)
		if n != nil && n.RPC {
			t.present++
			// During an election no node knows a leader, so the lack of a leader is not yet a fault.
			if asked := f.now.Sub(f.driver.Asked); n.Leaderless && f.led-asked >= leaderlessGrace {
				t.cutOff = append(t.cutOff, nameOf(m, n))
			}
			continue
		}
		t.absent = append(t.absent, nameOf(m, n))
	}
	slices.Sort(t.absent)
	slices.Sort(t.cutOff)
	return t
}

// node returns what the driver knows of a member, or nil. A member that has
// never started has no name in etcd's list, and is found by its peer URL.
func (f facts) node(m embed.MemberInfo) *bootstrap.NodeStatus {
	if f.driver == nil {
		return nil
	}
	at := slices.IndexFunc(f.driver.Nodes, func(n bootstrap.NodeStatus) bool {
		return m.Name == n.ID || m.Name == "" && slices.Contains(m.PeerURLs, n.Founder.PeerURL)
	})
	if at < 0 {
		return nil
	}
	return &f.driver.Nodes[at]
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

// askedSince reports whether the driver has asked the other nodes within the last d.
func (f facts) askedSince(d time.Duration) bool {
	return f.driver != nil && f.now.Sub(f.driver.Asked) < d
}

// noQuorum returns the problem of a member without a leader. It is shown at once if too few voters
// answer, and otherwise after the time that an election takes.
func (f facts) noQuorum() (Problem, bool) {
	if !f.running || f.phase == Stopped || f.phase == Blocked {
		return Problem{}, false
	}
	t := f.votersPresent()
	if f.member.Leader != 0 {
		return f.inDoubt(t)
	}
	switch {
	case !t.majority() && len(t.absent) > 0 && (f.leaderless >= absentGrace || f.askedSince(f.leaderless)):
		return Problem{Code: "no-quorum", What: fmt.Sprintf("no quorum: %d of %d voters can be reached", t.present, t.voters),
			Why: strings.Join(t.absent, ", ") + " not answering; writes need a majority", Do: "start the missing ones, or see why they cannot be reached: peer status there"}, true
	case f.leaderless >= leaderlessGrace:
		p := Problem{Code: "no-quorum", What: "no raft leader is known to this member", Why: "a majority of the voters cannot be reached, or an election is going on",
			Do: "wait a second and look again with peer status; then see which members are down"}
		if t.voters > 1 && t.majority() {
			p.Why = fmt.Sprintf("%d of %d voters, a majority, answer the cluster RPC, so an election is going on or raft's port is blocked between them", t.present, t.voters)
			p.Do = "wait a second and look again with peer status; then open the raft port (4782 by default) for TCP between the nodes"
		}
		return p, true
	}
	return Problem{}, false
}

// inDoubt returns the problem that too few voters answer while raft still knows a leader. A leader
// without a majority steps down within an election time-out. If the leader stays, raft works, and
// only the cluster RPC is blocked.
func (f facts) inDoubt(t votersPresent) (Problem, bool) {
	if t.majority() || len(t.absent) == 0 || !f.askedSince(f.led) {
		return Problem{}, false
	}
	if f.led >= missingGrace && f.silence() >= missingGrace {
		return Problem{Code: "rpc-blocked", What: fmt.Sprintf("%d of %d voters do not answer the cluster RPC: %s", len(t.absent), t.voters, strings.Join(t.absent, ", ")),
			Why: "raft still reaches a majority", Do: "open the cluster RPC port (4781 by default) for TCP between the nodes"}, true
	}
	return Problem{Code: "no-quorum", What: fmt.Sprintf("quorum is in doubt: %d of %d voters answer", t.present, t.voters),
		Why: strings.Join(t.absent, ", ") + " not answering; writes need a majority", Do: "start the missing ones, or see why they cannot be reached: peer status there"}, true
}

// silence returns the shortest time for which any silent voter has not answered.
func (f facts) silence() time.Duration {
	least := time.Duration(math.MaxInt64)
	for _, m := range f.list {
		if n := f.node(m); !m.Learner && n != nil && !n.RPC {
			least = min(least, n.RPCFor)
		}
	}
	return least
}

// missingMembers returns the problems of a cluster that works without some of its members. The
// field What does not change while the same members are missing.
func (f facts) missingMembers() (ps []Problem) {
	if !f.running || f.phase == Stopped || f.phase == Blocked || f.member.Leader == 0 || f.driver == nil || f.driver.Asked.IsZero() {
		return nil
	}
	t := f.votersPresent()
	if !t.majority() {
		return nil // noQuorum names them
	}
	verb := func(n int) string {
		if n == 1 {
			return "does"
		}
		return "do"
	}
	if names, why, of := f.silent(false); len(names) > 0 {
		ps = append(ps, Problem{Code: "voter-missing", What: fmt.Sprintf("%d of %d voters %s not answer: %s", len(names), of, verb(len(names)), strings.Join(names, ", ")),
			Why: why + "; the cluster works, and survives " + t.more(), Do: "start what is missing, or look for the cause on that machine: peer status"})
	}
	if names, why, of := f.silent(true); len(names) > 0 {
		ps = append(ps, Problem{Code: "learner-missing", What: fmt.Sprintf("%d of %d learners %s not answer: %s", len(names), of, verb(len(names)), strings.Join(names, ", ")),
			Why: why + "; the cluster works: a learner has no vote", Do: "start what is missing, or look for the cause on that machine: peer status"})
	}
	return ps
}

// silent returns the names of the voters, or learners, that have not answered for at least
// f.patience. It also returns the causes, and the total number of voters or learners.
func (f facts) silent(learners bool) (names []string, why string, of int) {
	var whys []string
	for _, m := range f.list {
		if m.Learner != learners {
			continue
		}
		of++
		if n := f.node(m); m.ID != f.member.ID && n != nil && !n.RPC && n.RPCFor >= f.patience {
			names = append(names, cmp.Or(n.Name, m.Name))
			cause := n.RPCText
			if at := strings.LastIndex(cause, ": "); at >= 0 {
				cause = cause[at+2:] // "connection refused", without the addresses
			}
			whys = append(whys, nameOf(m, n)+": "+cmp.Or(cause, "no answer"))
		}
	}
	slices.Sort(names)
	slices.Sort(whys)
	return names, strings.Join(whys, "; "), of
}

// voterCutOff returns the problem of voters that run, but that raft's leader cannot reach.
func (f facts) voterCutOff() (Problem, bool) {
	if !f.running || f.phase == Stopped || f.phase == Blocked || f.member.Leader == 0 {
		return Problem{}, false
	}
	t := f.votersPresent()
	if len(t.cutOff) == 0 {
		return Problem{}, false
	}
	return Problem{Code: "voter-cut-off", What: fmt.Sprintf("raft does not reach %d of %d voters: %s", len(t.cutOff), t.voters, strings.Join(t.cutOff, ", ")),
		Why: "they answer the cluster RPC, and say that they know no raft leader; the cluster works, and survives " + t.more(),
		Do:  "open the raft port (4782 by default) for TCP between the nodes"}, true
}

// missing names the missing nodes, for errors about quorum.
func (n *Node) missing() string { return n.facts().missing() }

func (f facts) missing() string {
	if f.running {
		t := f.votersPresent()
		if len(t.absent) == 0 {
			return fmt.Sprintf("this member knows no raft leader among %d voters", t.voters)
		}
		return fmt.Sprintf("%d of %d voters can be reached; missing: %s", t.present, t.voters, strings.Join(t.absent, ", "))
	}
	if f.driver == nil {
		return "the member of this node has not started"
	}
	var texts []string
	for _, p := range append(slices.DeleteFunc(slices.Clone(f.driver.Problems), needless), f.guestProblems()...) {
		texts = append(texts, p.What)
	}
	switch {
	case len(texts) > 0:
		return strings.Join(texts, "; ")
	case f.guest.by.IsValid():
		return "the member of " + f.nameAt(f.guest.by) + " serves this node, and did not get an answer from a majority"
	case f.guest.is:
		return "no member serves this node yet"
	}
	return "this node is not in a cluster yet"
}
