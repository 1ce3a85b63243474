package bootstrap

import (
	"cmp"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// observeSpace adds to the view whether a replica would fit. A stopped member counts too, so that its node knows the
// result before it asks to rejoin.
func (d *Driver) observeSpace() {
	v := &d.view
	d.replicaSize = cmp.Or(rules.SnapshotSize(d.state, *v), d.replicaSize)
	v.NoSpace, v.NoSpaceAdvice = "", ""
	if !d.running && d.replicaSize > 0 {
		v.NoSpace, v.NoSpaceAdvice = d.cfg.Member.CheckSpace(d.replicaSize)
	}
	lacks := v.NoSpace != ""
	lacked := d.noSpace.Swap(lacks)
	if lacked != lacks {
		d.announce()
	}
}

func (d *Driver) reportSpace(st *rules.PeerStatus) {
	st.Size = d.cfg.Member.Size()
	st.NoSpace = st.Applies && d.noSpace.Load()
}

// recordRetention must run before the plan is saved. After a crash, the data is moved aside by a plan that no longer
// knows why.
func (d *Driver) recordRetention(p rules.Plan) {
	if p.Retention != "" {
		d.cfg.Member.SetRetention(p.Retention)
	}
}

// recordDispute protects both sides of a mismatch that an operator must decide, by any command that removes a member.
// The agreement of the remaining members says nothing about a removed one.
func (d *Driver) recordDispute(result rules.Comparison, r rules.Raft) {
	listed := slices.ContainsFunc(r.List, func(e rules.ListEntry) bool { return e.ID == r.ID })
	switch {
	case result.Alarm:
		d.cfg.Member.Disputed(true)
	case result.Agree && listed:
		d.cfg.Member.Disputed(false)
	}
}
