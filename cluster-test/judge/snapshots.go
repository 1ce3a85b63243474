package judge

import "github.com/quorate/quorate/cluster-test/history"

// The operation kinds of a node's snapshots. Item is the name.
const (
	Save          = "save"    // N: the snapshot's revision; Fence: the revision up to which the node had acknowledged writes before
	Opened        = "opened"  // N: the snapshot's revision; No: it is corrupt
	FileCorrupted = "spoiled" // a fault has changed the file; Name is its node
)

// Snapshots checks snapshots that were taken while faults hit the nodes.
//
// It requires:
//   - Each snapshot opens unless the plan has corrupted its file, and has all writes that the node had acknowledged before.
func Snapshots(h []history.Op) Verdict {
	v := newVerdict(h)
	saved := map[string]history.Op{}
	corrupted := map[string]bool{}
	for _, o := range h {
		switch o.Kind {
		case FileCorrupted:
			corrupted[o.Name+o.Item] = true
		case Save:
			v.count(o)
			if o.Result != history.OK {
				continue
			}
			if o.N < o.Fence {
				v.addViolation("a snapshot has what its node had acknowledged", "%v", o)
			}
			saved[nodeOf(o.Process)+o.Item] = o
		case Opened:
			v.count(o)
			if was, ok := saved[nodeOf(o.Process)+o.Item]; (o.Result == history.No && !corrupted[nodeOf(o.Process)+o.Item]) ||
				(o.Result == history.OK && ok && o.N != was.N) {
				v.addViolation("each snapshot opens", "%v, saved by %v", o, was)
			}
		}
	}
	return *v
}
