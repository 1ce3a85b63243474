package rules

import "slices"

// A node never deletes the data that it gives up, but moves the member directory aside. This file decides how long that
// is retained. Only an operator may delete writes that the cluster is known to lack.

// Retention is the retention policy of a member directory that was moved aside.
type Retention string

// Every directory is retained at least until the node has a full replica of the same cluster again.
//
//   - RetainForOperator applies in three cases. An operator gave up the data. Or another machine's data was preferred, as
//     after `peer take-over`. Or the directory is known to hold writes that the cluster lacks.
//
//   - RetainHealed applies after a [Healing].
//
//   - RetainRemoved is a precaution. The cluster may lack some of a removed member's writes, even if no loss is known.
const (
	RetainForOperator Retention = "person"  // kept until an operator deletes it
	RetainHealed      Retention = "healed"  // replaced by a healing: kept until the next healing
	RetainRemoved     Retention = "removed" // its member was removed: kept until the next removal
	RetainEmpty       Retention = "empty"   // its member never received a write: expires at once
)

// retention returns the policy for the directory that the plan moves aside. It is empty if there is none, or if the
// plan only completes an earlier move.
//
// It implements the rule "retention".
func (d *decision) retention() Retention {
	givenUp := d.view.GiveUp != (Hash{})
	switch {
	case d.plan.Kind != Expel:
		return ""
	case givenUp:
		return RetainForOperator
	case !d.state.Started:
		return ""
	case d.plan.Overtaken, d.hasOtherWrites():
		return RetainForOperator
	case d.plan.Healed != nil:
		return RetainHealed
	case d.receivedNothing():
		return RetainEmpty
	}
	return RetainRemoved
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

// Expired reports whether the retained directory i may be deleted. kept has the policies of one cluster's
// directories, oldest first. The node must have a full replica of that cluster again.
func Expired(kept []Retention, i int) bool {
	switch kept[i] {
	case RetainEmpty:
		return true
	case RetainHealed, RetainRemoved:
		return slices.Contains(kept[i+1:], kept[i])
	}
	return false
}
