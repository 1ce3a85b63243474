package judge

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of observations of the cluster itself.
const (
	Voters = "voters" // Item is the cluster's ID, Items are those of its voters, Name that of the member that was asked
	Hash   = "hash"   // of the data of the member Name at the revision N, compacted at Fence

	Outgrown = "outgrown" // the database may grow beyond what Name, which does not vote, may keep as a copy
	Answered = "answered" // whether the process Name took a write while one of its clients stood still
)

const keeps = "no healthy machine is replaced, and none gives up its data"

// renewed returns the nodes that may become new members by the cause: a person wanted that, or a disk died.
func renewed(c history.Op) []string {
	switch {
	case c.Kind == Cause && c.Item == Person:
		return c.Items
	case c.Kind == Cause && c.Item == Damage, c.Kind == Outgrown:
		return []string{c.Name}
	}
	return nil
}

// Members judges the cluster itself, whose machines come, go, lose their disks and move.
//
// It demands:
//   - There is only ever one cluster, and no change of its members stops it.
//   - No healthy machine loses its place or gives up its data.
//   - After each fault the cluster has the configured number of voters, and serves all other
//     machines.
//   - No client holds up the others.
//   - In the end all members have the same data.
func Members(h []history.Op) Verdict {
	v := newVerdict(h)
	looks := choose(h, func(o history.Op) bool { return o.Kind == Voters })
	for _, o := range looks {
		v.count(o)
	}
	for _, o := range h {
		if o.Kind == Answered && o.Result == history.No {
			v.broken("no client holds up the others", "%v", o)
		}
		if o.Kind == Fault && o.N > 0 {
			const most = "terms of raft at most in one fault"
			v.Counts[most] = max(v.Counts[most], int(o.N))
		}
	}
	members := v.identities(h)
	looks = choose(looks, func(o history.Op) bool { return o.Result == history.OK })
	last := history.Op{}
	before(looks, looks, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			last = e
		}
		if last.Kind == "" {
			return
		}
		if o.Item != last.Item {
			v.broken("there is one cluster, ever", "%v, after %v", o, last)
		}
		for _, id := range last.Items {
			if m, ok := members[id]; ok && !slices.Contains(o.Items, id) && o.End() < m.until {
				v.broken(keeps, "%s votes no more in %v, after %v", m.node, o, last)
			}
		}
	})
	pauses(h, looks, func(from, to history.Op) {
		const longest = "ms at most without a majority"
		pause := time.Duration(to.Call - from.Call)
		v.Counts[longest] = max(v.Counts[longest], int(pause.Milliseconds()))
		if pause > between {
			v.broken("no change of members stops the cluster", "nobody found a majority between %v and %v", from, to)
		}
	})
	v.sameData(h)
	return *v
}

// nodeOf returns the node that a process belongs to.
func nodeOf(process string) string {
	node, _, _ := strings.Cut(process, ".")
	return node
}

// A node keeps its member until a fault of that node gives it a new one.
type member struct {
	node  string
	until int64
}

// identities are the members that there were at quiet times, by ID.
func (v *Verdict) identities(h []history.Op) map[string]*member {
	members, now := map[string]*member{}, map[string]string{} // the ID by node
	for _, o := range h {
		for _, process := range renewed(o) {
			if m := members[now[nodeOf(process)]]; m != nil {
				m.until = min(m.until, o.Call)
			}
		}
		if o.Kind != Calm {
			continue
		}
		for _, item := range o.Items {
			node, id, _ := strings.Cut(item, "=")
			if was := members[now[node]]; was != nil && now[node] != id {
				v.Counts["machines that became new members"]++
				if was.until == math.MaxInt64 {
					v.broken(keeps, "%s was the member %s before %v", node, now[node], o)
				}
			}
			if now[node] = id; id != "" && members[id] == nil { // a node that is served has nothing to lose
				members[id] = &member{node, math.MaxInt64}
			}
		}
	}
	return members
}
