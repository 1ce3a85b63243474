package rules

import "slices"

// Only a person deletes writes that the cluster lacks. This file is the one rule for data that a member has left
// behind; see "Kept data" in docs/disks.md.

// Keep says for how long data stays after it was set aside.
type Keep string

// All data stays at least until the node has a full copy of the same cluster's data again.
const (
	KeepForPerson Keep = "person"  // a person gave it up, or it has other writes: only a person deletes it
	KeepHealed    Keep = "healed"  // a healing gave it up: it stays until the next healing
	KeepRemoved   Keep = "removed" // nothing proves that the cluster has all of it: the newest stays
	KeepEmpty     Keep = "empty"   // its member never received a write
)

// keep returns how long to keep the member directory that the plan moves aside. The result is empty if the plan moves
// nothing aside, or only finishes what an earlier plan has decided.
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
	if _, listed := lead.entry(d.s.ID); listed { // the leader may have sent more entries since it answered
		return d.v.Log.divergesAt(lead.History) != 0
	}
	return d.hasWritesBeyond(lead.History)
}

func (d *decision) receivedNothing() bool {
	emptyLog := d.v.Data == DataEmpty || (d.v.Log != nil && d.v.Log.End == 0)
	return emptyLog && !d.s.Member
}

// Expired reports whether a node that has a full copy of its cluster's data deletes the data kept[i]. The parameter
// kept has an element for each old member directory of that cluster, the oldest first.
func Expired(kept []Keep, i int) bool {
	switch kept[i] {
	case KeepEmpty:
		return true
	case KeepHealed, KeepRemoved:
		return slices.Contains(kept[i+1:], kept[i])
	}
	return false
}
