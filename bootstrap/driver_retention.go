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

	// Room says why a new member with a database of that size does not fit, and what to do. Both are empty if it fits.
	Room(size int64) (why, do string)

	// Keep records the retention policy for Expel. It is called before that plan is saved.
	Keep(rules.Keep)

	// Disputed records whether the data differs from another member's, so that an operator must choose between them.
	// Disputed data stays until an operator deletes it, whatever Keep says.
	Disputed(bool)
}

// observeSpace adds to the view whether a replica would fit. A stopped member counts too, so that its node knows the
// result before it asks to rejoin.
func (d *Driver) observeSpace() {
	v := &d.view
	if d.keeping == nil {
		return
	}
	d.replicaSize = cmp.Or(rules.CopySize(d.state, *v), d.replicaSize)
	v.NoRoom, v.MakeRoom = "", ""
	if !d.running && d.replicaSize > 0 {
		v.NoRoom, v.MakeRoom = d.keeping.Room(d.replicaSize)
	}
	lacks := v.NoRoom != ""
	lacked := d.noSpace.Swap(lacks)
	if lacked != lacks {
		d.announce()
	}
}

func (d *Driver) reportSpace(a *rules.Answer) {
	if d.keeping != nil {
		a.Size = d.keeping.Size()
		a.NoRoom = a.Applies && d.noSpace.Load()
	}
}

// recordRetention must run before the plan is saved. After a crash, the data is moved aside by a plan that no longer
// knows why.
func (d *Driver) recordRetention(p rules.Plan) {
	if d.keeping != nil && p.Keep != "" {
		d.keeping.Keep(p.Keep)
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
