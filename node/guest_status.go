package node

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// unservedGrace is how long a guest may be unserved before that is a problem. Switching to another
// member normally takes less time.
const unservedGrace = 2 * time.Second

// guestFacts describes how the members of other nodes serve this node.
type guestFacts struct {
	is     bool           // this node is a guest
	by     netip.AddrPort // the serving member's address; not valid if there is none
	since  time.Time      // the time since which no member has served this node
	leader leadRefusal    // set if the leader refuses this node's writes
	full   bool           // no member serves this node, and at least one has too many guests
	why    string         // why no member serves this node
}

func (n *Node) guestFacts(c *cluster, d *bootstrap.DriverStatus) guestFacts {
	if !n.runner.guest() && !d.Guest {
		return guestFacts{}
	}
	return c.way.facts()
}

func (w *way) facts() guestFacts {
	g := guestFacts{is: true, full: w.full(), leader: w.refusedByLeader()}
	g.by, g.since, g.why = w.served()
	return g
}

// guestProblems returns the problems of a node that depends on the members of other nodes.
func (f facts) guestProblems() []Problem {
	switch g := f.guest; {
	case !g.is:
		return nil
	case g.full || g.leader.full:
		why := g.why
		if !g.full {
			why = fmt.Sprintf("the member that leads, at %s, refuses another connection, so this node reads and cannot write", g.leader.by)
		}
		return []Problem{{Code: "members-full", What: "the members have reached their limit of served nodes", Why: why,
			Do: "stop nodes that you do not need, or set voters to 5 on all nodes; a member accepts up to 2,048 connections, but no more than half of its limit of open files (LimitNOFILE=)"}}
	case !g.by.IsValid():
		if g.since.IsZero() || f.now.Sub(g.since) < unservedGrace {
			return nil
		}
		return []Problem{{Code: "unserved", What: "no member serves this node, so its locks and all other calls wait", Why: g.why,
			Do: "run peer status on a voter; if it shows no problem, open the cluster RPC port (4781 by default) of all members for this machine"}}
	case g.leader.by.IsValid():
		return []Problem{{Code: "reads-only", What: "this node reads, and cannot write", Why: fmt.Sprintf("the member that leads, at %s, runs a version that serves no other nodes", g.leader.by),
			Do: "update the machine of that member; until then locks and all writes wait"}}
	}
	return nil
}

// needless reports whether a problem of the driver does not matter for a guest.
func needless(p Problem) bool { return p.Code == "copy-taken" }
