package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed/memberdir"
)

// This file has what a node does when another node has taken over its cluster.
var _ bootstrap.YieldingMember = (*memberRunner)(nil)

// bootedWithin is the uptime below which a node assumes that the other machines are booting too.
const bootedWithin = 2 * time.Minute

// JustBooted reports whether this is the node's start after a boot of the machine. A cluster on
// loopback has no other machines to wait for.
func (h *memberRunner) JustBooted() bool {
	if own, _ := raftAddr(h.n.peerURL); h.n.phase.Load() != Starting || own.Addr().IsLoopback() {
		return false
	}
	var seconds float64
	text, _ := os.ReadFile("/proc/uptime")
	_, err := fmt.Sscan(string(text), &seconds)
	return err == nil && seconds < bootedWithin.Seconds()
}

// EndHolds tells all holders at once that they have lost what they hold. Otherwise they would rely on
// their locks for the rest of a TTL, while the other cluster grants the same locks to others.
func (h *memberRunner) EndHolds(end bool) {
	switch n := h.n; {
	case n.phase.Load() == Starting: // nothing is held yet
	case end:
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		_ = n.rest(ended) // its error only says that it did not wait
	default:
		n.resume()
	}
}

// logAndList returns the end of the log and the member list of a stopped member.
func logAndList(d memberdir.Directory) (end bootstrap.Position, list []bootstrap.ListEntry) {
	for _, m := range d.Members {
		list = append(list, bootstrap.ListEntry{ID: bootstrap.RaftID(m.ID), Node: m.Name, Learner: m.Learner})
	}
	return bootstrap.Position{Index: d.LastIndex, Term: d.LastTerm}, list
}

// winnerSilent returns the error with which GiveUpData refuses if the node has stopped after a
// take-over, and the winning side does not answer. The node would have no cluster to join.
func winnerSilent(d bootstrap.DriverStatus) error {
	name := cmp.Or(d.State.Yields.Name, "the other machine")
	return refused("winner-silent", "the data of "+name+" cannot be used now", "that machine does not answer, or has stopped too; this machine keeps its data",
		"switch it on and check its network cable; if it is lost, use this machine's data: peer take-over")
}
