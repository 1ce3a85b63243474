package core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// Other processes on the machine hold locks through the control socket. Those processes keep
// running if this process is killed, so their locks must not be revoked early. These locks
// therefore use the leases of a separate client. The node does not record those leases, so neither
// the next start nor a node.Guard revokes them.

// CallersTTL is the minimum TTL of these leases. The node sends each holder a line of JSON every
// two seconds, and each line must guarantee that the hold lasts five more seconds.
const CallersTTL = 10 * time.Second

func (n *Core) startCallers() (err error) {
	n.callers, err = recipes.New(n.Slot.Client(), recipes.Options{
		TTL: max(n.cfg.TTL, CallersTTL), Owner: n.cfg.Name, CurrentNode: n.ID, Machines: n.Machines,
		Logger: n.Log, Missing: n.missing, Majority: n.Slot, Notify: n.notify, Meter: n.cfg.Meter, TracerProvider: n.cfg.TracerProvider,
	})
	if err != nil {
		return fmt.Errorf("start recipes for callers: %w", err)
	}
	return nil
}

// notify adds an event of the recipes to the node's events.
func (n *Core) notify(e recipes.Event) {
	n.Events.Add(events.Event{Type: e.Type, Name: e.Name, Text: e.Text, Fence: e.Fence, Error: e.Error})
}

// drain lets this process's handlers finish, while their results can still be stored.
func (n *Core) drain() { n.Recipes.Drain(n.Life) }

// closeClients releases what this process and its callers hold. Callers are told to end their
// work, and get time to do so.
func (n *Core) closeClients(ctx context.Context) error {
	given := make(chan error, 1)
	go func() {
		err := n.withApps(n.callers, func(c *recipes.Client) error { return c.Close(ctx) })
		n.parts.Close()
		given <- err
	}()
	err := n.Recipes.Close(ctx)
	if late := <-given; late != nil && ctx.Err() != nil {
		n.Log.Warn("some callers have not closed their connections; their holds expire with their leases", "err", late)
	}
	return err
}

// releaseAll releases what this process and its callers hold. Calls of recipes then wait until Resume is
// called.
func (n *Core) releaseAll(ctx context.Context) error {
	given := make(chan error, 1)
	go func() { given <- n.withApps(n.callers, func(c *recipes.Client) error { return c.Rest(ctx) }) }()
	return errors.Join(n.Recipes.Rest(ctx), <-given)
}

// Resume lets the calls of recipes go on after ReleaseHolds.
func (n *Core) Resume() {
	n.Recipes.Resume()
	n.callers.Resume()
	for _, a := range n.apps {
		a.callers.Resume()
	}
}

// ReleaseHolds releases what this process holds while its member can still write. Otherwise the others
// would wait for a TTL. Calls then wait until Resume.
func (n *Core) ReleaseHolds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.CloseTimeout)
	defer cancel()
	if n.Runner.Alarmed() { // etcd refuses each release
		cancel()
	}
	if err := n.releaseAll(ctx); err != nil {
		n.Log.Warn("what this node holds was not released, and ends when its leases expire", "err", err)
	}
}

// An app is what the core knows of an application.
type app struct {
	callers *recipes.Client // holds locks for its HTTP callers
	files   *files.Keeper
}

// AddApp makes the core treat the client and the files of an application as it treats its own: it starts
// the files, and it releases, resumes and closes the client. Only Parts.Open may call it.
func (n *Core) AddApp(callers *recipes.Client, files *files.Keeper) {
	n.apps = append(n.apps, app{callers, files})
}

// withApps calls do concurrently for the client own, unless that is nil, and for that of each application.
func (n *Core) withApps(own *recipes.Client, do func(*recipes.Client) error) error {
	errs := make([]error, len(n.apps)+1)
	var done sync.WaitGroup
	for i, a := range n.apps {
		done.Go(func() { errs[i+1] = do(a.callers) })
	}
	if own != nil {
		errs[0] = do(own)
	}
	done.Wait()
	return errors.Join(errs...)
}

// TrimTopicsEvery is the pause between two rounds of TrimTopics.
const TrimTopicsEvery = 30 * time.Second

// TrimTopics frees the space of old messages in topics that nobody publishes in, until ctx ends. The
// raft leader does it for the cluster, and each node for its applications. Two that trim at the same
// time do no harm.
func (n *Core) TrimTopics(ctx context.Context, every time.Duration) {
	for wait.Sleep(ctx, every) {
		status := n.Status()
		if !status.Quorum {
			continue
		}
		var own *recipes.Client
		if status.Leader == status.ID {
			own = n.Recipes
		}
		round, cancel := context.WithTimeout(ctx, 10*TrimTopicsEvery)
		if err := n.withApps(own, func(c *recipes.Client) error { return c.TrimTopics(round) }); err != nil {
			n.Log.Debug("old messages of topics were not dropped", "err", err)
		}
		cancel()
	}
}
