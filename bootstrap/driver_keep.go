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

	// Disputed records whether the data differs from another member's, so that a person must choose between them.
	// Disputed data stays until a person deletes it, whatever Keep says.
	Disputed(bool)
}

// observeSpace adds to the view whether a replica would fit. A stopped member counts too, so that its node knows the
// result before it asks to rejoin.
func (d *Driver) observeRoom() {
	v := &d.view
	if d.keeping == nil {
		return
	}
	d.copySize = cmp.Or(rules.CopySize(d.state, *v), d.copySize)
	v.NoRoom, v.MakeRoom = "", ""
	if !d.running && d.copySize > 0 {
		v.NoRoom, v.MakeRoom = d.keeping.Room(d.copySize)
	}
	lacks := v.NoRoom != ""
	lacked := d.noRoom.Swap(lacks)
	if lacked != lacks {
		d.announce()
	}
}

func (d *Driver) attestRoom(a *Answer) {
	if d.keeping != nil {
		a.Size = d.keeping.Size()
		a.NoRoom = a.Applies && d.noRoom.Load()
	}
}

// noteKeep must run before the plan is saved. After a crash, the data is set aside by a plan that no longer knows why.
func (d *Driver) noteKeep(p rules.Plan) {
	if d.keeping != nil && p.Keep != "" {
		d.keeping.Keep(p.Keep)
	}
}

// recordDispute protects both sides of a mismatch that an operator must decide, by any command that removes a member.
// The agreement of the remaining members says nothing about a removed one.
func (d *Driver) noteDispute(found rules.Comparison, r Raft) {
	listed := slices.ContainsFunc(r.List, func(e ListEntry) bool { return e.ID == r.ID })
	switch {
	case d.keeping == nil:
	case found.Alarm:
		d.keeping.Disputed(true)
	case found.Agree && listed:
		d.keeping.Disputed(false)
	}
}
