package rules

import "slices"

// When a node gives up its member's data, it moves the member directory aside instead of deleting it. This file decides
// how long such a directory is kept. If the directory is known to hold writes that the cluster lacks, only an operator
// may delete it. See "Kept data" in docs/disks.md.

// Keep says how long a member directory is kept after it was moved aside.
type Keep string

// Whatever its Keep value, a directory is kept at least until the node again has a full copy of the same cluster's
// data. The limits below apply after that.
//
//   - KeepForPerson applies in three cases. An operator gave up the data. Or another machine's data was preferred, as
//     after `peer take-over`. Or the directory is known to hold writes that the cluster lacks.
//   - KeepHealed applies after a "healing", the automatic replacement of damaged data with a fresh copy.
//   - KeepRemoved is a precaution. The cluster may lack some of a removed member's writes, even if no loss is known.
const (
	KeepForPerson Keep = "person"  // kept until an operator deletes it
	KeepHealed    Keep = "healed"  // replaced by a healing: kept until the next healing
	KeepRemoved   Keep = "removed" // its member was removed: kept until the next removal
	KeepEmpty     Keep = "empty"   // its member never received a write: expires at once
)

// The method retention returns how long to keep the member directory that d.plan moves aside. The result is empty unless the
// plan discards the member (the kind Expel). The result is also empty if d.plan only completes a move that an earlier
// plan has decided.
func (d *decision) retention() Keep {
	givenUp := d.view.GiveUp != (Hash{})
	switch {
	case d.plan.Kind != Expel:
		return ""
	case givenUp:
		return KeepForPerson
	case !d.state.Started:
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
	if lead == nil || !d.isComparable(lead) {
		return false
	}
	if d.view.Log.appliedBeyond(lead.History) {
		return true
	}
	if _, listed := lead.entry(d.state.ID); listed {
		// This member's log may be longer than lead.History just because the leader has sent more entries since that
		// summary was made. So only a conflict between the logs counts.
		return d.view.Log.divergesAt(lead.History) != 0
	}
	return d.hasWritesBeyond(lead.History)
}

func (d *decision) receivedNothing() bool {
	emptyLog := d.view.Data == DataEmpty || (d.view.Log != nil && d.view.Log.End == 0)
	return emptyLog && !d.state.Member
}

// Expired reports whether the node may delete one of its old member directories. The slice holds the Keep value of each
// old directory of one cluster, the oldest first, and i selects the directory. The result is valid only if the node has
// a full copy of that cluster's data again.
func Expired(kept []Keep, i int) bool {
	switch kept[i] {
	case KeepEmpty:
		return true
	case KeepHealed, KeepRemoved:
		return slices.Contains(kept[i+1:], kept[i])
	}
	return false
}
