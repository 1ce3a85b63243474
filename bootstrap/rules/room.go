package rules

// A joining node gets a copy of the database only if the copy fits on its disk. A node that lacks the space starts no
// etcd member, and the leader admits another node instead. A cluster has only one learner at a time, so a learner
// without space would block all other joining nodes.
//
// A member with damaged data is removed from the cluster even if a fresh copy would not fit on its disk. That member
// has already stopped, so the cluster loses no working voter. After the removal, another machine can become a voter in
// its place, and an operator can delete the damaged data to make room.

// CopySize returns the size in bytes of the database copy that this node would receive from its cluster. That is the
// size of the leader's database. If the leader has not reported its size, CopySize returns the largest size that any
// member has reported, or 0 if there is none.
func CopySize(s State, v View) (size int64) {
	d := decision{state: &s, view: &v, pledgeHash: s.Pledged()}
	if lead := d.leader(); lead != nil && lead.Size > 0 {
		return lead.Size
	}
	for i := range v.Nodes {
		if a := d.freshAnswer(i); a != nil && a.Member == d.home() {
			size = max(size, a.Size)
		}
	}
	return size
}

// lacksSpace reports whether this node must wait for disk space before it gets a copy of the database. It is false once
// the node has started its member, since the copy itself then takes up some of the space.
func (d *decision) lacksSpace() bool { return d.view.NoRoom != "" && !d.state.Started }

// waitsForSpace reports whether a node without data asks to join, but lacks the disk space for a copy of the database.
// The parameter e is that node's entry on the member list.
func (g *governor) waitsForSpace(e ListEntry) bool {
	a := g.nodeAnswer(e.Node)
	return a != nil && a.Applies && a.NoRoom
}
