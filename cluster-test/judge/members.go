package judge

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds for observing the cluster itself.
const (
	Voters = "voters" // Item is the cluster's ID, Items are those of its voters, Name that of the member that was queried
	Hash   = "hash"   // of the data of the member Name at the revision N, compacted at Fence

	LearnerOutgrown  = "outgrown" // the database may grow beyond what Name, which does not vote, may store as a learner
	WriteDuringStall = "answered" // whether the process Name accepted a write while one of its clients was paused
)

const ruleMemberKept = "no healthy machine is replaced, and none gives up its data"

// replaceableNodes returns the nodes that may become new members because of c, such as an operator's action or a dead disk.
func replaceableNodes(c history.Op) []string {
	switch {
	case c.Kind == Cause && c.Item == Operator:
		return c.Items
	case c.Kind == Cause && c.Item == Corruption, c.Kind == LearnerOutgrown:
		return []string{c.Name}
	}
	return nil
}

// Members checks the cluster itself, whose machines come, go, lose their disks and move.
//
// It requires:
//   - There is only ever one cluster, and no change of its members stops it.
//   - No healthy machine is replaced or discards its data.
//   - After each fault the cluster has the configured number of voters, and serves all other
//     machines.
//   - No client blocks the others.
//   - In the end all members have the same data.
func Members(h []history.Op) Verdict {
	v := newVerdict(h)
	samples := filter(h, func(o history.Op) bool { return o.Kind == Voters })
	for _, o := range samples {
		v.count(o)
	}
	for _, o := range h {
		if o.Kind == WriteDuringStall && o.Result == history.No {
			v.addViolation("no client holds up the others", "%v", o)
		}
		if o.Kind == Fault && o.N > 0 {
			const maxTerms = "terms of raft at most in one fault"
			v.Counts[maxTerms] = max(v.Counts[maxTerms], int(o.N))
		}
	}
	members := v.checkMemberIDs(h)
	samples = filter(samples, func(o history.Op) bool { return o.Result == history.OK })
	last := history.Op{}
	forEachInCallOrder(samples, samples, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			last = e
		}
		if last.Kind == "" {
			return
		}
		if o.Item != last.Item {
			v.addViolation("there is one cluster, ever", "%v, after %v", o, last)
		}
		for _, id := range last.Items {
			if m, ok := members[id]; ok && !slices.Contains(o.Items, id) && o.End() < m.until {
				v.addViolation(ruleMemberKept, "%s votes no more in %v, after %v", m.node, o, last)
			}
		}
	})
	forEachGap(h, samples, func(from, to history.Op) {
		const longest = "ms at most without a majority"
		pause := time.Duration(to.Call - from.Call)
		v.Counts[longest] = max(v.Counts[longest], int(pause.Milliseconds()))
		if pause > maxGap {
			v.addViolation("no change of members stops the cluster", "nobody found a majority between %v and %v", from, to)
		}
	})
	v.checkSameData(h)
	return *v
}

// nodeOf returns the node that a process belongs to.
func nodeOf(process string) string {
	node, _, _ := strings.Cut(process, ".")
	return node
}

// A member belongs to its node at least until the first fault that allows a replacement.
type member struct {
	node  string
	until int64
}

// checkMemberIDs checks that no node changes its member without a cause. It returns the members seen after recoveries, by ID.
func (v *Verdict) checkMemberIDs(h []history.Op) map[string]*member {
	members, now := map[string]*member{}, map[string]string{} // the ID by node
	for _, o := range h {
		for _, process := range replaceableNodes(o) {
			if m := members[now[nodeOf(process)]]; m != nil {
				m.until = min(m.until, o.Call)
			}
		}
		if o.Kind != Recovered {
			continue
		}
		for _, item := range o.Items {
			node, id, _ := strings.Cut(item, "=")
			if was := members[now[node]]; was != nil && now[node] != id {
				v.Counts["machines that became new members"]++
				if was.until == math.MaxInt64 {
					v.addViolation(ruleMemberKept, "%s was the member %s before %v", node, now[node], o)
				}
			}
			if now[node] = id; id != "" && members[id] == nil { // a proxy node has nothing to lose
				members[id] = &member{node, math.MaxInt64}
			}
		}
	}
	return members
}
