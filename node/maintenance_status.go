package node

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// MaintenanceLock describes the machine that holds the maintenance lock; see [Node.LockMaintenance].
type MaintenanceLock struct {
	ID     string    `json:"id"`               // its node ID
	Name   string    `json:"name"`             // its Config.Name
	Reason string    `json:"reason,omitempty"` // from LockMaintenanceOptions
	Since  time.Time `json:"since"`            // when it first took the lock, by its own clock
}

func (l MaintenanceLock) describe() string { return l.Name + " holds the maintenance lock" }

// maintenanceOverdue is how long a machine may hold the lock before that is a problem.
const maintenanceOverdue = 2 * time.Hour

// maintenanceCache is this node's view of the lock. It serves the status, which does no I/O.
type maintenanceCache struct{ held atomic.Pointer[observedLock] }

type observedLock struct {
	*maintenanceRecord
	firstSeen time.Time // on this process's monotonic clock, since the holder's clock may be wrong
}

// update stores the current holder, or nil. A repeated lock keeps its Since, and so its age.
func (c *maintenanceCache) update(held *maintenanceRecord) {
	if held == nil {
		c.held.Store(nil)
		return
	}
	next := &observedLock{held, time.Now()}
	if last := c.held.Load(); last != nil && last.Since.Equal(held.Since) {
		next.firstSeen = last.firstSeen
	}
	c.held.Store(next)
}

// addTo shows the lock in s, and marks all other machines as unsafe to stop.
func (c *maintenanceCache) addTo(s *Status) {
	held := c.held.Load()
	if held == nil {
		return
	}
	s.Maintenance = new(held.MaintenanceLock)
	for i, m := range s.Members {
		if m.SafeToStop && !held.belongsTo(s.Members, m.ID) {
			s.Members[i].SafeToStop, s.Members[i].Needed = false, held.describe()
		}
	}
}

func (c *maintenanceCache) problems() []Problem {
	held := c.held.Load()
	if held == nil || time.Since(held.firstSeen) < maintenanceOverdue {
		return nil
	}
	return []Problem{{
		Code: "maintenance-overdue",
		What: held.Name + " has held the maintenance lock for more than two hours",
		Why:  "its update has failed or was interrupted, or it has not come back; meanwhile no other machine is updated",
		Do:   "repair that machine, and run there: peer maintenance unlock; if it is gone, run on any other: peer maintenance unlock --force",
	}}
}

// watchMaintenance keeps the cache up to date until ctx is done.
func (n *Node) watchMaintenance(ctx context.Context) {
	for ctx.Err() == nil {
		held, read, err := n.readMaintenance(ctx, clientv3.WithSerializable())
		if err == nil {
			n.maintenance.update(held)
			watchCtx, cancel := context.WithCancel(ctx)
			change, ok := <-n.core.Etcd().Watch(watchCtx, maintenanceKey, clientv3.WithRev(read.Header.Revision+1))
			cancel()
			if ok && change.Err() == nil {
				continue
			}
		}
		wait.Sleep(ctx, maintenanceRetryInterval)
	}
}
