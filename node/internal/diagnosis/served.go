package diagnosis

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
)

// unservedGrace is how long a served node may be unserved before that is a problem. Switching to another
// member normally takes less time.
const unservedGrace = 2 * time.Second

// Served describes how the members of other nodes serve this node.
type Served struct {
	Is      bool           // they do, or this node waits for that
	By      netip.AddrPort // the serving member's address; not valid if there is none
	Since   time.Time      // the time since which no member has served this node
	Full    bool           // no member serves this node, and at least one serves too many nodes
	Refused bool           // the members have another secret
	Why     string         // why no member serves this node

	RefusingLeader netip.AddrPort // valid if the leader refuses this node's writes
	LeaderFull     bool           // that leader serves too many nodes; if false, it runs an older version
}

// servedProblems returns the problems of a node that depends on the members of other nodes.
func (f Facts) servedProblems() []problem.Problem {
	switch g := f.Served; {
	case !g.Is:
		return nil
	case g.Full || g.LeaderFull:
		why := g.Why
		if !g.Full {
			why = fmt.Sprintf("the leader, at %s, accepts no more connections, so this node is read-only", g.RefusingLeader)
		}
		return []problem.Problem{{Code: "members-full", What: "the members have reached their limit of proxy nodes", Why: why,
			Do: "stop nodes that you do not need, or set voters to 5 on all nodes; a member accepts up to 2,048 connections, but no more than half of its open file limit (LimitNOFILE=)"}}
	case !g.By.IsValid():
		if g.Since.IsZero() || f.Now.Sub(g.Since) < unservedGrace {
			return nil
		}
		if g.Refused {
			return []problem.Problem{{Code: "unserved", What: "this node is not connected to any member, so locks and all other calls block", Why: g.Why,
				Do: "give this machine the cluster's current secret; peer status on a voter shows its fingerprint"}}
		}
		return []problem.Problem{{Code: "unserved", What: "this node is not connected to any member, so locks and all other calls block", Why: g.Why,
			Do: "run peer status on a voter; if it shows no problem, open the cluster RPC port (4781 by default) of all members for this machine"}}
	case g.RefusingLeader.IsValid():
		return []problem.Problem{{Code: "reads-only", What: "this node is read-only", Why: fmt.Sprintf("the leader, at %s, runs a version that does not support proxy nodes", g.RefusingLeader),
			Do: "update the machine of that member; until then locks and all writes wait"}}
	case errors.Is(f.Majority.Lost, majority.ErrNoWay):
		return []problem.Problem{{Code: "leader-unreachable", What: "this node cannot reach the leader, so it cannot write and its locks are lost",
			Why: fmt.Sprintf("the member of %s serves its reads, and %s is unreachable", f.nameAt(g.By), f.leaderName()),
			Do:  "open the cluster RPC port (4781 by default) of all members for this machine, and check the network between it and the leader"}}
	case f.lostMajority() && !f.Running && !slices.ContainsFunc(f.Driver.Problems, func(p problem.Problem) bool { return p.Code == "no-quorum" }):
		return []problem.Problem{{Code: "no-quorum", What: "the machine that this node forwards requests to has no quorum",
			Why: "reads through the member of " + f.nameAt(g.By) + " get no response", Do: "see on " + f.nameAt(g.By) + " which members are missing: peer status"}}
	}
	return nil
}

// leaderName returns the name and address of the node whose member leads, as far as they are known.
func (f Facts) leaderName() string {
	for _, e := range f.Driver.List {
		if m := (embed.MemberInfo{Name: e.Node, PeerURLs: []string{e.URL}}); e.ID == f.Driver.Leader {
			return nameOf(m, f.node(m))
		}
	}
	return "the leader"
}

// needless reports whether a problem of the driver does not matter for a served node.
func needless(p problem.Problem) bool { return p.Code == "copy-taken" }

const (
	// missedFor is how long a member misses a served machine. Nothing records that such a machine was
	// scrapped, so the problem must end by itself.
	missedFor = time.Hour
	// missedNamed is how many of them the problem names.
	missedNamed = 5
)

// ServedMachines are the machines without a member that this node has seen by gossip. It outlasts a
// restart, after which gossip begins empty: a machine may get lost just because the members have moved.
type ServedMachines struct {
	mu   sync.Mutex
	self string // this node's ID; it changes with the cluster
	seen map[string]servedMachine
}

type servedMachine struct {
	name, address string
	alive         time.Time // when gossip last showed it alive
}

// Note takes what gossip shows now. self and name are this node's ID and name.
func (s *ServedMachines) Note(self, name string, peers []gossip.Peer, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil || s.self != self {
		s.self, s.seen = self, map[string]servedMachine{}
	}
	running := map[string]bool{name: true} // by name: a machine that was reset has another ID
	for _, p := range peers {
		_, known := s.seen[p.ID]
		running[p.Name] = running[p.Name] || p.Alive
		switch {
		case p.Goodbye || (p.Alive && p.Phase != bootstrap.Served && p.Phase != "joining"):
			delete(s.seen, p.ID)
		case p.Alive && (known || p.Phase == bootstrap.Served):
			s.seen[p.ID] = servedMachine{p.Name, p.Gossip.String(), now}
		}
	}
	maps.DeleteFunc(s.seen, func(_ string, m servedMachine) bool {
		return now.Sub(m.alive) > missedFor || (m.alive.Before(now) && running[m.name])
	})
}

// Problems names the machines that gossip has not shown for longer than a restart takes.
func (s *ServedMachines) Problems(now time.Time) []problem.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for _, m := range s.seen {
		if now.Sub(m.alive) >= MissingGrace {
			names = append(names, m.name+" ("+m.address+")")
		}
	}
	if names == nil {
		return nil
	}
	slices.Sort(names)
	who := strings.Join(names[:min(len(names), missedNamed)], ", ")
	if len(names) > missedNamed {
		who += fmt.Sprintf(", and %d more", len(names)-missedNamed)
	}
	return []problem.Problem{{Code: "served-missing", What: "proxy nodes are unreachable: " + who,
		Why: "they were not stopped, and gossip no longer reaches them; the cluster works without them",
		Do:  "start the missing nodes, or check that machine and its logs: peer status; for a machine that is permanently gone, this clears after an hour"}}
}
