package rules

// A joining node gets a copy of the database only if the copy fits on its disk. A node that lacks the space starts no
// member, and the leader gives the learner's place to another node.
//
// A damaged member is removed whether or not its new copy fits. It has stopped, so its removal costs no working vote.
// The removal lets another machine take its vote, and lets a person delete its old data to make room.

// CopySize returns the size in bytes of the copy that this node would get from its cluster, or 0 if no member says it.
// That is the size of the leader's database. While the leader does not say it, the largest one counts.
func CopySize(s State, v View) (size int64) {
	d := decision{s: &s, v: &v, h: s.Pledged()}
	if lead := d.leader(); lead != nil && lead.Size > 0 {
		return lead.Size
	}
	for i := range v.Nodes {
		if a := d.fresh(i); a != nil && a.Member == d.home() {
			size = max(size, a.Size)
		}
	}
	return size
}

// lacksRoom reports whether this node must wait for disk space before it gets a copy of the database. It is false once
// the node has started its member, since the copy itself then takes up some of the space.
func (d *decision) lacksRoom() bool { return d.v.NoRoom != "" && !d.s.Started }

// waitsForRoom reports whether the node of the member e has no data, and no room for a copy.
func (g *governing) waitsForRoom(e ListEntry) bool {
	a := g.of(e.Node)
	return a != nil && a.Applies && a.NoRoom
}
