package bootstrap

import (
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// joinWait times the wait of a node without data for its cluster.
type joinWait struct {
	leaderlessSince time.Time // since when no member of that cluster has known a leader
	appliedAt       time.Time // since when the node has waited to be admitted
}

// observeWaiting puts the durations of that wait into the view.
func (d *Driver) observeWaiting(now time.Time) {
	hasLeader := slices.ContainsFunc(d.view.Nodes, func(n rules.Observation) bool {
		return n.Fresh && n.Status.Member == d.state.TargetCluster && n.Status.HasLeader()
	})
	applies := slices.ContainsFunc(d.plan.Waiting, func(r rules.Reason) bool {
		return r.Code == "applies" || r.Code == "applies-long" || r.Code == "copy-silent"
	})
	d.view.Unled = trackDuration(&d.joinWait.leaderlessSince, !hasLeader && d.state.TargetCluster != (rules.Hash{}), now)
	d.view.Overdue = trackDuration(&d.joinWait.appliedAt, applies, now) >= rules.AppliesFor
}

// trackDuration returns for how long a condition has held, which is never 0 while it holds. It keeps the start
// in since.
func trackDuration(since *time.Time, holds bool, now time.Time) time.Duration {
	if !holds {
		*since = time.Time{}
		return 0
	}
	if since.IsZero() {
		*since = now
	}
	return max(now.Sub(*since), 1)
}
