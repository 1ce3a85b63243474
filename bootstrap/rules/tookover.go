package rules

import (
	"bytes"
	"slices"
)

const (
	// lastMoments is how many entries a lost voter may have had that never reached the copy.
	lastMoments = 100
	// maxTookOver bounds the list of take-overs. The oldest are forgotten.
	maxTookOver = 32
)

// A Position names an entry of a raft log.
type Position struct{ Index, Term uint64 }

// TookOver records that a node went on alone with the data of a cluster, because a person said
// that its voters were lost. All nodes of the new cluster keep the list of these records. It never
// changes, so an old answer proves it as well as a new one.
type TookOver struct {
	Home  Hash   `json:"home"`            // the cluster that was taken over
	Etcd  RaftID `json:"etcd,omitempty"`  // etcd's ID of it. Entries of logs with different IDs cannot be compared
	Index uint64 `json:"index,omitempty"` // of the last entry that the node had
	Term  uint64 `json:"term,omitempty"`  // of that entry

	// Overruled says that the node did not have that cluster's data. The node had yielded to it, and a
	// person chose the node's data instead. That cluster always yields.
	Overruled bool `json:"overruled,omitempty"`
}

// Yield records why a node stays stopped: it met a cluster that has written more since a take-over.
type Yield struct {
	Home Hash   `json:"home"`           // that cluster
	By   string `json:"by"`             // the ID of its node with the longest log
	Name string `json:"name,omitempty"` // of that node, for people
}

// covers reports whether the take-over had all of that log, or all but its last moments.
func (t TookOver) covers(etcd uint64, end Position, runs bool) bool {
	switch {
	case t.Overruled || uint64(t.Etcd) != etcd:
		return false
	case runs && end.Index <= t.Index: // its term is raft's, which a failed election raises
		return true
	}
	return end.Term < t.Term || end.Term == t.Term && end.Index <= t.Index+lastMoments
}

// A side is a cluster as one node sees it in one round.
type side struct {
	home Hash
	took []TookOver
	end  uint64 // the last entry of its longest log
}

// record returns the last place of a cluster in the side's list, or -1. A cluster is there twice if
// it was taken over and later overruled.
func (s side) record(home Hash) int {
	for at, t := range slices.Backward(s.took) {
		if t.Home == home {
			return at
		}
	}
	return -1
}

// since counts the entries that the side has written after the take-over at that place of its list.
// Each take-over begins a new log, so the logs in between count too.
func (s side) since(at int) uint64 {
	n := s.end
	for _, t := range s.took[at+1:] {
		n += t.Index
	}
	return n
}

// outweighs reports whether an old cluster stays although another one took over. It must have
// written far more. Otherwise a lost box that ran for a minute would stop good ones.
func outweighs(old, taker uint64) bool { return old > 2*taker+lastMoments }

// contest decides between two clusters of which one took over from the other, or both from a third.
// Both compute the same result from the same numbers. related is false for all other clusters.
func contest(a, b side) (aStays, related bool) {
	// Of two that took over from the same cluster, the one with the lower hash counts as the old one.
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

// TakenOver returns the state of a node that goes on alone with its data. end is the last entry of
// its log, and overruled comes from the [Verdict].
//
// The node gets the new ID id, and with it a cluster of its own. With its old ID, two take-overs by
// one node would make two clusters with one name, and a lost voter would take the node for its old
// member.
func TakenOver(s State, id string, end Position, overruled []Hash) State {
	took := append(slices.Clone(s.TookOver), TookOver{Home: s.Cluster(), Etcd: RaftID(s.EtcdCluster), Index: end.Index, Term: end.Term})
	for _, home := range overruled {
		took = append(took, TookOver{Home: home, Overruled: true})
	}
	return Grow(State{
		ID: id, Ports: s.Ports, Born: s.Born, Peers: s.Peers, WALDir: s.WALDir, Started: true, Member: true, EtcdCluster: s.EtcdCluster,
		TookOver: took[max(0, len(took)-maxTookOver):], unknown: s.unknown,
	})
}
