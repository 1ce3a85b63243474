package rules

// A node that lacks the disk space for a replica starts no member, and the leader admits another. Otherwise it would
// block the only learner slot.
//
// A corrupt member is removed even if a fresh replica would not fit. It has already stopped, so no working voter is
// lost. Another machine can then take its vote, and an operator can delete the corrupt data.

// SnapshotSize returns the size in bytes of the raft snapshot that this node would receive: that of the leader's
// database, or else the largest that any member has reported, or 0.
func SnapshotSize(s State, v View) (size int64) {
	d := newDecision(&s, &v)
	if lead := d.leader(); lead != nil && lead.Size > 0 {
		return lead.Size
	}
	for i := range v.Nodes {
		if st := d.freshStatus(i); st != nil && st.Member == d.cluster() {
			size = max(size, st.Size)
		}
	}
	return size
}

// lacksSpace is false once the member has started, since the replica itself then takes up some of the space.
//
// It implements the rule "disk space".
func (d *decision) lacksSpace() bool { return d.view.NoSpace != "" && !d.state.Started }

// waitsForSpace reports whether e's node wants to rejoin, but lacks the disk space for a replica.
func (g *governor) waitsForSpace(e ListEntry) bool {
	st := g.nodeStatus(e.Node)
	return st != nil && st.Applies && st.NoSpace
}
