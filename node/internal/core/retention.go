package core

import (
	"cmp"
	"errors"
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// recordGracefulLeave marks the data of a removed member as deletable, if the member asked to leave and was healthy.
func (r *Runner) recordGracefulLeave() error {
	state := r.savedState.Load()
	log := r.History(nil)
	noHistory := log == nil || len(log.Marks) == 0
	if state == nil || !leavesGracefully(*state) || r.Corruption() != "" || noHistory {
		return nil
	}
	last := slices.MaxFunc(log.Marks, func(a, b rules.Mark) int { return cmp.Compare(a.Index, b.Index) })
	return r.core.Dir.MarkLeft(last)
}

// leavesGracefully reports whether the node has asked to leave, and its data is not suspect.
func leavesGracefully(s rules.State) bool {
	suspect := s.Superseded != nil || s.Differs || s.ReportedStarts > s.Starts
	return s.Left && !suspect
}

// deleteExpiredData deletes the retained directories that m makes redundant. m must have caught up with its cluster.
func (c *Core) deleteExpiredData(m *embed.Member) error {
	cluster := m.Status().ClusterID
	expired := c.Dir.PruneRetained(cluster)
	left := c.Dir.PruneLeft(cluster, func(last rules.Mark) bool {
		logs := []*rules.History{c.Runner.History([]uint64{last.Index})}
		for _, other := range c.Cluster().Driver.Status().Nodes {
			if other.Status != nil {
				logs = append(logs, other.Status.History)
			}
		}
		return historyIncludes(last, rules.RaftID(cluster), m.Server().AppliedIndex(), logs)
	})
	return errors.Join(expired, left)
}

// historyIncludes reports whether the cluster has applied entries beyond the given one, and no member's WAL contradicts
// it. The cluster ID alone proves nothing: the other disks may have been rolled back while this node was away.
func historyIncludes(entry rules.Mark, cluster rules.RaftID, applied uint64, logs []*rules.History) bool {
	contradicted := slices.ContainsFunc(logs, func(log *rules.History) bool {
		return log != nil && log.Cluster == cluster && slices.ContainsFunc(log.Marks, entry.Contradicts)
	})
	return applied >= entry.Index && !contradicted
}
