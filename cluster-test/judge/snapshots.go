package judge

import "github.com/quorate/quorate/cluster-test/history"

// The kinds of operations on a node's snapshots. Item is the name.
const (
	Save    = "save"    // N: the revision that it has; Fence: the one up to which the node had acknowledged writes before
	Opened  = "opened"  // N: the revision that it has; No: it is damaged
	Spoiled = "spoiled" // a fault has changed the file; Name is its node
)

// Snapshots judges snapshots that were taken while faults hit the nodes.
//
// It demands:
//   - Each snapshot opens unless the plan has damaged its file, and has all writes that the node had acknowledged before.
func Snapshots(h []history.Op) Verdict {
	v := newVerdict(h)
	saved := map[string]history.Op{}
	spoiled := map[string]bool{}
	for _, o := range h {
		switch o.Kind {
		case Spoiled:
			spoiled[o.Name+o.Item] = true
		case Save:
			v.count(o)
			if o.Result != history.OK {
				continue
			}
			if o.N < o.Fence {
				v.broken("a snapshot has what its node had acknowledged", "%v", o)
			}
			saved[nodeOf(o.Process)+o.Item] = o
		case Opened:
			v.count(o)
			if was, ok := saved[nodeOf(o.Process)+o.Item]; (o.Result == history.No && !spoiled[nodeOf(o.Process)+o.Item]) || (o.Result == history.OK && ok && o.N != was.N) {
				v.broken("each snapshot opens", "%v, saved by %v", o, was)
			}
		}
	}
	return *v
}
