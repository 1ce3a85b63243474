package etcdpatch

import (
	"context"
	"sync"

	"go.etcd.io/etcd/pkg/v3/schedule"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// A Compactor changes the compaction settings of a running store. Callers of its methods must keep the server from
// stopping, as GoAttach does.
type Compactor struct {
	Configured mvcc.StoreConfig // the settings at the start

	mu     *sync.RWMutex // guards jobs, which a raft snapshot replaces
	jobs   *schedule.Scheduler
	config *mvcc.StoreConfig // only the jobs use it, one at a time
}

// Configure sets the settings for all compactions that are scheduled from now on.
func (c *Compactor) Configure(config mvcc.StoreConfig) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	(*c.jobs).Schedule(schedule.NewJob("configure_compaction", func(context.Context) { *c.config = config }))
}

// Backlog returns the number of unfinished jobs: compactions, and calls of Configure.
func (c *Compactor) Backlog() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return (*c.jobs).Pending()
}
