package core

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// Clients holds a node's recipe clients. Start sets the fields.
type Clients struct {
	Own    *recipes.Client // for this process; see Core.Recipes
	leases *datadir.Leases // those of Own

	// callers holds locks for other processes, which use the control socket. They keep running if this
	// process is killed. So the node does not record these leases, and neither the next start nor a
	// node.Guard revokes them.
	callers *recipes.Client
	apps    []app

	env     *env.Env
	alarmed func() bool // etcd refuses all writes
}

// releaseAll releases what this process and its callers hold. Calls of recipes then wait until Resume is
// called.
func (c *Clients) releaseAll(ctx context.Context) error {
	callersErr := make(chan error, 1)
	go func() {
		callersErr <- c.forEachClient(c.callers, func(r *recipes.Client) error { return r.Suspend(ctx) })
	}()
	return errors.Join(c.Own.Suspend(ctx), <-callersErr)
}

// Resume unblocks recipe calls after ReleaseHolds.
func (c *Clients) Resume() {
	c.Own.Resume()
	c.callers.Resume()
	for _, a := range c.apps {
		a.callers.Resume()
	}
}

// ReleaseHolds releases what this process holds while its member can still write. Otherwise the others
// would wait for a TTL. Calls then wait until Resume.
func (c *Clients) ReleaseHolds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.env.Config().CloseTimeout)
	defer cancel()
	if c.alarmed() { // etcd refuses each release
		cancel()
	}
	if err := c.releaseAll(ctx); err != nil {
		c.env.Log.Warn("this node's locks were not released, and expire with their leases", "err", err)
	}
}

// An app is what the core knows of an application.
type app struct {
	callers *recipes.Client // holds locks for its HTTP callers
	files   *files.Replicator
}

// AddApp makes the core treat the client and the files of an application as it treats its own: it starts
// the files, and it releases, resumes and closes the client. Only Parts.Open may call it.
func (c *Clients) AddApp(callers *recipes.Client, files *files.Replicator) {
	c.apps = append(c.apps, app{callers, files})
}

// forEachClient calls do concurrently for own, unless it is nil, and for each application's client.
func (c *Clients) forEachClient(own *recipes.Client, do func(*recipes.Client) error) error {
	errs := make([]error, len(c.apps)+1)
	var done sync.WaitGroup
	for i, a := range c.apps {
		done.Go(func() { errs[i+1] = do(a.callers) })
	}
	if own != nil {
		errs[0] = do(own)
	}
	done.Wait()
	return errors.Join(errs...)
}

// TrimTopicsInterval is the pause between two rounds of TrimTopics.
const TrimTopicsInterval = 30 * time.Second

// TrimTopics frees the space of old messages in topics that nobody publishes in, until ctx is done. The
// raft leader does it for the cluster, and each node for its applications. Two that trim at the same
// time do no harm.
func (c *Clients) TrimTopics(ctx context.Context, interval time.Duration, currentStatus func() diagnosis.Status) {
	for wait.Sleep(ctx, interval) {
		status := currentStatus()
		if !status.Quorum {
			continue
		}
		var own *recipes.Client
		if status.Leader == status.ID {
			own = c.Own
		}
		round, cancel := context.WithTimeout(ctx, 10*TrimTopicsInterval)
		if err := c.forEachClient(own, func(r *recipes.Client) error { return r.TrimTopics(round) }); err != nil {
			c.env.Log.Debug("old topic messages were not trimmed", "err", err)
		}
		cancel()
	}
}
