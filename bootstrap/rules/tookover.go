package rules

import (
	"bytes"
	"slices"
)

const (
	// lastMoments is how many log entries a lost voter may have beyond those of the node that took over. With more, the
	// voter does not give up its data by itself when it returns.
	lastMoments = 100
	// maxTookOver bounds the list of take-overs. The oldest are forgotten.
	maxTookOver = 32
)

// A Position names an entry of a raft log.
type Position struct{ Index, Term uint64 }

// TookOver records that a node went on alone with the data of a cluster, because a person said that
// its voters were lost. All nodes of the new cluster keep the list of these records. A cluster's list
// never changes, so an old answer is as reliable as a new one.
type TookOver struct {
	Home  Hash   `json:"home"`            // the cluster that was taken over
	Etcd  RaftID `json:"etcd,omitempty"`  // its etcd cluster ID. Logs with different IDs cannot be compared
	Index uint64 `json:"index,omitempty"` // index of the last log entry that the node had
	Term  uint64 `json:"term,omitempty"`  // term of that entry

	// Overruled says that the node did not have the data of the cluster Home. The node had stopped in favour of Home,
	// and an operator then chose the node's data instead. An overruled cluster always stops, however much it has
	// written.
	Overruled bool `json:"overruled,omitempty"`

	// Against is set if the node had stopped after comparing its log with another member of Home. It names that member.
	// Other nodes that stopped because of the same member learn from it that their side was chosen.
	Against RaftID `json:"against,omitempty"`
}

// Yield records why a node stays stopped. Either it met a cluster that has written more since a take-over, or it met a
// member of its own cluster with writes that it lacks.
type Yield struct {
	Home Hash   `json:"home"`           // that cluster
	By   string `json:"by"`             // the ID of its node with the longest log
	Name string `json:"name,omitempty"` // the name of that node, for display

	// These fields are set if the node stopped for the log of a member of its own cluster.
	Member RaftID `json:"member,omitempty"` // the member of that node
	Ours   uint64 `json:"ours,omitempty"`   // committed entries that only this node has, at least
	Theirs uint64 `json:"theirs,omitempty"` // likewise, entries that only that node has
	Index  uint64 `json:"index,omitempty"`  // if Ours is 0: the committed entry that this node lacks
}

// covers reports whether the node that took over had all of another member's log, or all but its last lastMoments
// entries. The parameters describe that member: its etcd cluster ID, its last entry, and whether it runs.
func (t TookOver) covers(etcd uint64, end Position, runs bool) bool {
	switch {
	case t.Overruled || uint64(t.Etcd) != etcd:
		return false
	case runs && end.Index <= t.Index: // ignore end.Term: it is raft's current term, which a failed election raises
		return true
	}
	return end.Term < t.Term || end.Term == t.Term && end.Index <= t.Index+lastMoments
}

// A side is a cluster as one node sees it in one round.
type side struct {
	home Hash
	took []TookOver
	end  uint64 // index of the last entry in the longest log among its members
}

// record returns the index of the last entry for the cluster home in the side's list of take-overs, or
// -1. A cluster appears twice if it was taken over and later overruled.
func (s side) record(home Hash) int {
	for at, t := range slices.Backward(s.took) {
		if t.Home == home {
			return at
		}
	}
	return -1
}

// since counts the entries that the side has written after the take-over s.took[at]. Each take-over
// begins a new log, so the logs in between count too.
func (s side) since(at int) uint64 {
	n := s.end
	for _, t := range s.took[at+1:] {
		n += t.Index
	}
	return n
}

// outweighs reports whether an old cluster keeps running although another cluster took over from it.
// The old cluster must have written far more since the take-over. Otherwise a lost machine that came
// back and ran for a minute would stop the healthy machines.
func outweighs(old, taker uint64) bool { return old > 2*taker+lastMoments }

// contest decides which of two clusters keeps running, if one took over from the other, or both took
// over from a third. Both clusters compute the same result from the same numbers. For any other pair
// of clusters, related is false.
func contest(a, b side) (aStays, related bool) {
	// If both took over from the same cluster, the one with the lower hash counts as the old cluster.
	if b.record(a.home) < 0 && (a.record(b.home) >= 0 || bytes.Compare(a.home[:], b.home[:]) > 0) {
		bStays, related := oldStays(b, a)
		return !bStays, related
	}
	return oldStays(a, b)
}

func oldStays(old, taker side) (stays, related bool) {
	if at := taker.record(old.home); at >= 0 {
		t := taker.took[at]
		return !t.Overruled && outweighs(old.end-min(old.end, t.Index), taker.since(at)), true
	}
	for i, t := range slices.Backward(old.took) {
		if at := taker.record(t.Home); at >= 0 {
			return outweighs(old.since(i), taker.since(at)), true
		}
	}
	return false, false
}

// TakenOver returns the state of a node that goes on alone with its data. The parameter end is the last entry of its
// log, and the parameter overruled comes from the [Verdict].
//
// The node gets the new node ID id, and with it a new cluster identity. If it kept its old ID, two
// take-overs by one node would create two clusters with the same identity. Also, a lost voter that
// returned would mistake the node for its old member.
func TakenOver(s State, id string, end Position, overruled []Hash) State {
	took := append(slices.Clone(s.TookOver), TookOver{Home: s.Cluster(), Etcd: RaftID(s.EtcdCluster), Index: end.Index, Term: end.Term})
	if s.Yields != nil {
		took[len(took)-1].Against = s.Yields.Member
	}
	for _, home := range overruled {
		took = append(took, TookOver{Home: home, Overruled: true})
	}
	return Grow(State{
		ID: id, Ports: s.Ports, Born: s.Born, Peers: s.Peers, WALDir: s.WALDir, Started: true, Member: true, EtcdCluster: s.EtcdCluster,
		TookOver: took[max(0, len(took)-maxTookOver):], unknown: s.unknown,
	})
}
