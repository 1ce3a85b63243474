package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

// Change is the only way to change the data, the secrets or the address of a running node. It stops the parts of the
// node that r.Scope selects, calls r.Apply to change the node's files, and starts those parts again as Start does.
//
// The program's recipe objects (mutexes, elections and so on) stay usable. The sockets of the node and of its
// applications stay open. Calls on those objects and sockets wait during the change. Watches continue afterwards,
// unless the change replaces the data: then they end as compacted.
//
// Like Start, Change does not wait for quorum. ctx limits only the steps before anything stops.
//
// The state loop (the goroutine that watches the node's status) and the handlers of the cluster RPC must call
// ChangeLater instead of Change. Change waits for them to end, so a direct call would deadlock.
func (c *Core) Change(ctx context.Context, change env.Change) error {
	unlock, err := c.lockAll(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if change.Check != nil {
		if err := change.Check(); err != nil {
			return err
		}
	}
	switch {
	case change.DryRun:
		return nil
	case change.Scope == env.OnlyMember:
		return c.restartMember(change)
	case change.Scope == env.OnlySecrets:
		if err := change.Apply(c.Life); err != nil {
			return err
		}
		if err = c.rekey(); err == nil {
			c.Log.Info("the node has changed its secrets", "why", change.Why)
			return nil
		}
		c.Log.Info("the secrets cannot change without a restart", "err", err)
	}
	return c.restart(ctx, change)
}

// State returns a cached copy of the state file, which holds the node's identity. Call State only from inside the
// callback env.Change.Apply. If the Change has stopped the whole node, the copy dates from that stop. Otherwise it
// dates from the node's last start.
func (c *Core) State() bootstrap.State { return c.state }

// restart carries out a Change that stops the whole node and starts it again, within the same process.
func (c *Core) restart(ctx context.Context, change env.Change) error {
	c.Log.Info("the node is restarting in-process", "why", change.Why)
	c.Events.Add(events.Event{Type: "renewing", Text: "the node is restarting in-process: " + change.Why})
	if change.EndHolds {
		c.revokeHolds(ctx)
		defer c.Clients.Resume()
	}
	c.owner.SetRestarting(true)
	defer c.owner.SetRestarting(false)
	stop := c.suspend
	if change.EndHolds {
		stop = func() error { return c.Router.ReplaceHistory(c.suspend) }
	} else {
		c.Router.CheckpointSocketWatches()
	}
	if err := stop(); err != nil {
		return c.failRestart(err)
	}
	var applyErr error
	if change.Apply != nil {
		applyErr = change.Apply(c.Life)
	}
	err := c.resume()
	if err != nil && applyErr == nil && change.Undo != nil {
		applyErr = err
		if err = errors.Join(c.suspend(), change.Undo()); err == nil {
			err = c.resume()
		}
	}
	if err != nil {
		return errors.Join(applyErr, c.failRestart(err))
	}
	c.owner.SetRestarting(false) // clear the flag before the new state loop can read it; the defer is too late
	c.startLoops()
	return applyErr
}

// restartMember carries out a restore on a node that is not part of a cluster. It stops the member, calls r.Apply, and
// starts the member again. Apply commits the restore by writing the etcd cluster ID of the restored data to the state
// file. If Apply has done so, the member starts on the restored data. Otherwise it starts on the old data.
func (c *Core) restartMember(change env.Change) error {
	ctx := context.WithoutCancel(c.Life)
	err := c.Router.ReplaceHistory(func() error {
		_, err := c.Runner.stop(ctx)
		return err
	})
	if err != nil {
		return errors.Join(fmt.Errorf("restore: %w", err), c.Dir.DiscardNext())
	}
	applyErr := change.Apply(c.Life)
	disk, err := c.Dir.LoadState()
	if err == nil {
		if disk.EtcdCluster != c.state.EtcdCluster { // the restore is committed, so ignore an error of Apply
			// Set only these fields: the state loop still runs, and reads the other fields of n.state.
			c.state.EtcdCluster = disk.EtcdCluster
			c.state.EtcdMember = disk.EtcdMember
			c.state.Starts = disk.Starts
			applyErr = nil
		}
		err = c.Dir.Install(c.state)
	}
	if c.Life.Err() != nil {
		return errors.Join(recipes.ErrClosed, err)
	}
	if err == nil {
		err = c.startSingle(ctx)
	}
	if err != nil { // end the node; its next start finishes the restore
		c.owner.MarkStopped(fmt.Errorf("restore: %w", err))
		return err
	}
	return applyErr
}

// ChangeLater starts a goroutine that calls Change and passes the result to the callback done. The callback may be nil.
// Close waits for that goroutine.
//
// Only the state loop and the handlers of the cluster RPC may call ChangeLater. Close ends those callers first, so no
// new goroutine can start while Close waits.
func (c *Core) ChangeLater(change env.Change, done func(error)) {
	c.tasks.Go(func() {
		err := c.Change(c.Life, change)
		if err != nil && err != errRestarted && c.Life.Err() == nil {
			c.Log.Warn("restart the node in-process", "why", change.Why, "err", err)
		}
		if done != nil {
			done(err)
		}
	})
}

// UseData takes the lock that guards two things in the data directory: snapshots, and data that the node has set aside.
// It waits while a Change, or another caller of UseData, holds that lock. The returned function releases the lock.
func (c *Core) UseData(ctx context.Context) (unlock func(), err error) {
	return c.dataMu.Lock(ctx, "another snapshot")
}

// lockAll takes both locks that a Change needs. It waits until Start has returned, no other Change runs, and nobody
// holds the lock of UseData.
func (c *Core) lockAll(ctx context.Context) (unlock func(), err error) {
	ctx, cancel := c.WhileAlive(ctx)
	defer cancel()
	unlockChange, err := c.changeMu.Lock(ctx, "another change of this node")
	if err != nil {
		return nil, cmp.Or(context.Cause(c.Life), err)
	}
	unlockData, err := c.UseData(ctx)
	if err != nil {
		unlockChange()
		return nil, cmp.Or(context.Cause(c.Life), err)
	}
	unlock = func() { unlockData(); unlockChange() }
	if c.Life.Err() != nil {
		unlock()
		return nil, context.Cause(c.Life)
	}
	return unlock, nil
}

// revokeTimeout limits how long a restart waits to revoke the leases of this node's locks and leaderships. The program may
// be running a callback under such a lease, and the lease can be revoked only after that callback has returned.
//
// A short wait is enough, because a lease that is not revoked does no harm. Either it expires after its TTL, or the
// node stops using the data that contains the lease.
const revokeTimeout = 200 * time.Millisecond

// revokeHolds releases this node's locks, leaderships and other claims, and tells their holders of the loss.
func (c *Core) revokeHolds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	_ = c.Clients.releaseAll(ctx) // an error means only that a lease was not revoked
}

// suspend stops the node's parts for a restart: the state loop, the driver, the member, gossip and the cluster RPC. The
// driver is the membership loop of package bootstrap. If suspend returns an error, the member may still be writing to
// its directory.
func (c *Core) suspend() error {
	c.cancel()
	c.loop.Wait()
	if err := c.Err(); err != nil { // the state loop saw the member die
		return err
	}
	cl := c.Cluster()
	if cl != nil {
		cl.Driver.Close()
		c.state = cl.Driver.Status().State
		if cl.Member != nil {
			c.state = cl.Member.State()
		}
	}
	// A member that has died cannot start again on the same data in this process. After such a death the restart can go
	// on only if the member was removed from the cluster or its data is damaged. In both cases the node gets new data.
	died, err := c.Runner.stop(context.Background())
	getsNewData := died && (errors.Is(err, embed.ErrRemoved) || errors.Is(err, embed.ErrDamaged))
	if err != nil && !getsNewData {
		return err
	}
	c.Runner.reset()
	if cl != nil {
		if err := cl.Close(); err != nil {
			c.Log.Info("leave gossip", "err", err) // the others detect on their own that this node is gone
		}
	}
	return nil
}

// resume repeats the steps of Start that suspend has undone. It does so even if Close has begun, since Close needs
// a running member to release the node's locks.
func (c *Core) resume() error {
	id := c.ID()
	c.monitor.leaderKnown.Set(false)
	c.monitor.leaderless.Set(false)
	if err := c.loadFiles(); err != nil {
		return err
	}
	if c.ID() != id { // a new node ID means new data, so forget what was known about the old data
		c.SawVoters.Store(false)
		c.Clients.leases.ForgetInherited()
	}
	if !c.Temporary {
		c.Clients.leases.UpdateCluster(c.Dir, c.Config().Cluster, c.Identity.Current().Files)
	}
	if err := c.connect(context.Background()); err != nil {
		return err
	}
	c.Files.Moved()
	return nil
}

// failRestart ends a node that cannot restart, as if its member had died.
func (c *Core) failRestart(err error) error {
	c.owner.MarkStopped(err)
	c.Events.Add(events.Event{Type: "stopped", Text: fmt.Sprintf("the node cannot restart in-process: %v", err)})
	c.closeClients(wait.CanceledContext()) // otherwise calls of the recipes would wait for ever
	return err
}

// rekey switches the node to the secrets in the file paired.json, without stopping the member. That file holds the
// cluster and secret that the node got by pairing with another machine. The caller must hold n.changing. After an error
// the caller must restart the node, since some parts may still use the old secrets.
//
// If an old secret is no longer trusted, rekey closes every connection with another node, because any of them may have
// been authenticated with that secret. No lease expires and the raft leader does not change, since the connections are
// back within milliseconds.
func (c *Core) rekey() error {
	cl := c.Cluster()
	previous := c.Identity.Secrets()
	if cl == nil || cl.Member == nil {
		return errors.New("the node is not in a cluster")
	}
	if err := c.loadPairing(); err != nil {
		return err
	}
	if err := c.loadIdentity(); err != nil {
		return err
	}
	server, client, err := c.Identity.TLSConfigs()
	if err != nil {
		return err
	}
	disconnect := !c.Identity.Secrets().Covers(previous)
	key := c.Identity.Secrets().GossipKey()
	cl.Asker.Retrust(client, disconnect)
	if err := errors.Join(cl.RPC.Retrust(server, disconnect), cl.Gossip.Rekey(key[:], c.Identity.GossipSecrets())); err != nil {
		return err
	}
	// n.Member() is also nil while a member is still starting, and such a member may have read the old certificates.
	// The flag Started in the state file is always set before a member starts. So if the flag is false, no member is
	// starting, and the next member will read the new certificates.
	if m := c.Member(); m != nil {
		return m.Retrust(disconnect)
	} else if cl.Member.State().Started {
		return errors.New("a member may be starting with the previous certificates")
	}
	return nil
}
