package bootstrap

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// A KeepingMember is a [CheckedMember] that also knows where its data came from, whether a copy fits on its disk, and
// which old data must stay. Size may be called from any goroutine, and Check runs on a separate one.
type KeepingMember interface {
	// Check is called in place of Sum. It returns c with Sum, Witness and Standing. If only the checksum fails, it
	// returns the other two along with the error.
	Check(ctx context.Context, c rules.Check) (rules.Check, error)

	// Size returns the size of the running member's database file in bytes, or 0. It does not block.
	Size() int64

	// Room says why a new member with a database of that size does not fit, and what to do. Both are empty if it fits.
	Room(size int64) (why, do string)

	// Keep records for how long the data stays after Expel. It is called before that plan is saved.
	Keep(rules.Keep)

	// Disputed records whether the data differs from another member's, so that a person must choose between them.
	// Disputed data stays until a person deletes it, whatever Keep says.
	Disputed(bool)
}

// observeRoom adds to the view whether a copy of the data would fit. A member that has stopped counts too, so that its
// node knows the result before it applies.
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

// attestRoom adds the size of the data, or the lack of room for it, to an answer.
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

// noteDispute protects both sides of a comparison that a person must decide. That person may give up a side by any
// command that removes its member. The agreement of those that are left says nothing about a removed member.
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
