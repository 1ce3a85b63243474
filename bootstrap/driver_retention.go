package bootstrap

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// A KeepingMember is a [CheckedMember] that also knows where its data came from, whether a replica fits on its disk,
// and which old data to retain. Size may be called from any goroutine, and Check runs on a separate one.
type KeepingMember interface {
	// Check is called in place of Sum. It returns c with Sum, Witness and Standing. If only the checksum fails, it
	// returns the other two along with the error.
	Check(ctx context.Context, c rules.Check) (rules.Check, error)

	// Size returns the size of the running member's database file in bytes, or 0. It does not block.
	Size() int64

	// CheckSpace says why a new member with a database of that size does not fit, and what to do. Both are empty if it
	// fits.
	CheckSpace(size int64) (why, do string)

	// SetRetention records the retention policy for Expel. It is called before that plan is saved.
	SetRetention(rules.Retention)

	// Disputed records whether the data differs from another member's, so that an operator must choose between them.
	// Disputed data stays until an operator deletes it, whatever SetRetention says.
	Disputed(bool)
}

// observeSpace adds to the view whether a replica would fit. A stopped member counts too, so that its node knows the
// result before it asks to rejoin.
func (d *Driver) observeSpace() {
	v := &d.view
	if d.keeping == nil {
		return
	}
	d.replicaSize = cmp.Or(rules.SnapshotSize(d.state, *v), d.replicaSize)
	v.NoSpace, v.NoSpaceAdvice = "", ""
	if !d.running && d.replicaSize > 0 {
		v.NoSpace, v.NoSpaceAdvice = d.keeping.CheckSpace(d.replicaSize)
	}
	lacks := v.NoSpace != ""
	lacked := d.noSpace.Swap(lacks)
	if lacked != lacks {
		d.announce()
	}
}

func (d *Driver) reportSpace(st *rules.PeerStatus) {
	if d.keeping != nil {
		st.Size = d.keeping.Size()
		st.NoSpace = st.Applies && d.noSpace.Load()
	}
}

// recordRetention must run before the plan is saved. After a crash, the data is moved aside by a plan that no longer
// knows why.
func (d *Driver) recordRetention(p rules.Plan) {
	if d.keeping != nil && p.Retention != "" {
		d.keeping.SetRetention(p.Retention)
	}
}

// recordDispute protects both sides of a mismatch that an operator must decide, by any command that removes a member.
// The agreement of the remaining members says nothing about a removed one.
func (d *Driver) recordDispute(result rules.Comparison, r rules.Raft) {
	listed := slices.ContainsFunc(r.List, func(e rules.ListEntry) bool { return e.ID == r.ID })
	switch {
	case d.keeping == nil:
	case result.Alarm:
		d.keeping.Disputed(true)
	case result.Agree && listed:
		d.keeping.Disputed(false)
	}
}
