package rules

import "slices"

// When a node gives up its member's data, it moves the member directory aside instead of deleting it. This file decides
// how long such a directory is kept. If the directory is known to hold writes that the cluster lacks, only an operator
// may delete it. See "Kept data" in docs/disks.md.

// Keep says how long a member directory is kept after it was moved aside.
type Keep string

// Whatever its Keep value, a directory is kept at least until the node again has a full copy of the same cluster's
// data. A "healing" is the automatic replacement of damaged data with a fresh copy.
const (
	KeepForPerson Keep = "person"  // given up by an operator, or has writes that the cluster lacks: never expires
	KeepHealed    Keep = "healed"  // replaced by a healing: kept until the next healing
	KeepRemoved   Keep = "removed" // of a removed member; may have writes that the cluster lacks: only the newest stays
	KeepEmpty     Keep = "empty"   // its member never received a write: not kept any longer
)

// keep returns how long to keep the member directory that the plan moves aside. Only a plan of the kind Expel is
// considered. The result is empty for other plans, and for an Expel that only completes a move that an earlier plan has
// decided.
func (d *decision) keep() Keep {
	givenUp := d.v.GiveUp != (Hash{})
	switch {
	case d.plan.Kind != Expel:
		return ""
	case givenUp:
		return KeepForPerson
	case !d.s.Started:
		return ""
	case d.plan.Overtaken, d.hasOtherWrites():
		return KeepForPerson
	case d.plan.Healed != nil:
		return KeepHealed
	case d.receivedNothing():
		return KeepEmpty
	}
	return KeepRemoved
}

// hasOtherWrites reports whether this member is known to have writes that the leader lacks.
func (d *decision) hasOtherWrites() bool {
	lead := d.leader()
	if lead == nil || !d.comparable(lead) {
		return false
	}
	if d.v.Log.appliedBeyond(lead.History) {
		return true
	}
	if _, listed := lead.entry(d.s.ID); listed {
		// A longer log proves nothing here: the leader may have sent this member more entries since it answered.
		return d.v.Log.divergesAt(lead.History) != 0
	}
	return d.hasWritesBeyond(lead.History)
}

func (d *decision) receivedNothing() bool {
	emptyLog := d.v.Data == DataEmpty || (d.v.Log != nil && d.v.Log.End == 0)
	return emptyLog && !d.s.Member
}

// Expired reports whether the node may delete the old member directory that kept[i] stands for. It applies only to a
// node that has a full copy of its cluster's data again. The parameter kept has one element for each old member
// directory of that cluster, the oldest first.
func Expired(kept []Keep, i int) bool {
	switch kept[i] {
	case KeepEmpty:
		return true
	case KeepHealed, KeepRemoved:
		return slices.Contains(kept[i+1:], kept[i])
	}
	return false
}
