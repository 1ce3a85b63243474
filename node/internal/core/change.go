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
func (n *Core) Change(ctx context.Context, r env.Change) error {
	end, err := n.lockAll(ctx)
	if err != nil {
		return err
	}
	defer end()
	if r.Check != nil {
		if err := r.Check(); err != nil {
			return err
		}
	}
	switch {
	case r.DryRun:
		return nil
	case r.Scope == env.OnlyMember:
		return n.restartMember(r)
	case r.Scope == env.OnlySecrets:
		if err := r.Apply(n.Life); err != nil {
			return err
		}
		if err = n.rekey(); err == nil {
			n.Log.Info("the node has changed its secrets", "why", r.Why)
			return nil
		}
		n.Log.Info("the secrets cannot change without a restart", "err", err)
	}
	return n.restart(ctx, r)
}

// State returns a cached copy of the state file, which holds the node's identity. Call State only from inside the
// callback env.Change.Apply. If the Change has stopped the whole node, the copy dates from that stop. Otherwise it
// dates from the node's last start.
func (n *Core) State() bootstrap.State { return n.state }

// restart carries out a Change that stops the whole node and starts it again, within the same process.
func (n *Core) restart(ctx context.Context, r env.Change) error {
	n.Log.Info("the node is restarting in-process", "why", r.Why)
	n.Events.Add(events.Event{Type: "renewing", Text: "the node is restarting in-process: " + r.Why})
	if r.EndHolds {
		n.endHolds(ctx)
		defer n.Clients.Resume()
	}
	n.owner.Restarting(true)
	defer n.owner.Restarting(false)
	stop := n.suspend
	if r.EndHolds {
		stop = func() error { return n.Router.ReplaceHistory(n.suspend) }
	} else {
		n.Router.CheckpointSocketWatches()
	}
	if err := stop(); err != nil {
		return n.failRestart(err)
	}
	var failed error
	if r.Apply != nil {
		failed = r.Apply(n.Life)
	}
	err := n.startAgain()
	if err != nil && failed == nil && r.Undo != nil {
		failed = err
		if err = errors.Join(n.suspend(), r.Undo()); err == nil {
			err = n.startAgain()
		}
	}
	if err != nil {
		return errors.Join(failed, n.failRestart(err))
	}
	n.owner.Restarting(false) // clear the flag before the new state loop can read it; the defer is too late
	n.startLoops()
	return failed
}

// restartMember carries out a restore on a node that is not part of a cluster. It stops the member, calls r.Apply, and
// starts the member again. Apply commits the restore by writing the etcd cluster ID of the restored data to the state
// file. If Apply has done so, the member starts on the restored data. Otherwise it starts on the old data.
func (n *Core) restartMember(r env.Change) error {
	ctx := context.WithoutCancel(n.Life)
	err := n.Router.ReplaceHistory(func() error {
		_, err := n.Runner.stop(ctx)
		return err
	})
	if err != nil {
		return errors.Join(fmt.Errorf("restore: %w", err), n.Dir.DiscardNext())
	}
	failed := r.Apply(n.Life)
	disk, err := n.Dir.LoadState()
	if err == nil {
		if disk.EtcdCluster != n.state.EtcdCluster { // the restore is committed, so ignore an error of Apply
			// Set only these fields: the state loop still runs, and reads the other fields of n.state.
			n.state.EtcdCluster = disk.EtcdCluster
			n.state.EtcdMember = disk.EtcdMember
			n.state.Starts = disk.Starts
			failed = nil
		}
		err = n.Dir.Install(n.state)
	}
	if n.Life.Err() != nil {
		return errors.Join(recipes.ErrClosed, err)
	}
	if err == nil {
		err = n.startSingle(ctx)
	}
	if err != nil { // end the node; its next start finishes the restore
		n.owner.End(fmt.Errorf("restore: %w", err))
		return err
	}
	return failed
}

// ChangeLater starts a goroutine that calls Change and passes the result to the callback done. The callback may be nil.
// Close waits for that goroutine.
//
// Only the state loop and the handlers of the cluster RPC may call ChangeLater. Close ends those callers first, so no
// new goroutine can start while Close waits.
func (n *Core) ChangeLater(r env.Change, done func(error)) {
	n.tasks.Go(func() {
		err := n.Change(n.Life, r)
		if err != nil && err != errRestarted && n.Life.Err() == nil {
			n.Log.Warn("restart the node in-process", "why", r.Why, "err", err)
		}
		if done != nil {
			done(err)
		}
	})
}

// UseData takes the lock that guards two things in the data directory: snapshots, and data that the node has set aside.
// It waits while a Change, or another caller of UseData, holds that lock. The returned function releases the lock.
func (n *Core) UseData(ctx context.Context) (end func(), err error) {
	return n.data.Lock(ctx, "another snapshot")
}

// lockAll takes both locks that a Change needs. It waits until Start has returned, no other Change runs, and nobody
// holds the lock of UseData.
func (n *Core) lockAll(ctx context.Context) (end func(), err error) {
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	endChange, err := n.changing.Lock(ctx, "another change of this node")
	if err != nil {
		return nil, cmp.Or(context.Cause(n.Life), err)
	}
	endData, err := n.UseData(ctx)
	if err != nil {
		endChange()
		return nil, cmp.Or(context.Cause(n.Life), err)
	}
	end = func() { endData(); endChange() }
	if n.Life.Err() != nil {
		end()
		return nil, context.Cause(n.Life)
	}
	return end, nil
}

// revokeWait limits how long a restart waits to revoke the leases of this node's locks and leaderships. The program may
// be running a callback under such a lease, and the lease can be revoked only after that callback has returned.
//
// A short wait is enough, because a lease that is not revoked does no harm. Either it expires after its TTL, or the
// node stops using the data that contains the lease.
const revokeWait = 200 * time.Millisecond

// endHolds releases this node's locks, leaderships and other claims, and tells their holders of the loss.
func (n *Core) endHolds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, revokeWait)
	defer cancel()
	_ = n.Clients.releaseAll(ctx) // an error means only that a lease was not revoked
}

// suspend stops the node's parts for a restart: the state loop, the driver, the member, gossip and the cluster RPC. The
// driver is the membership loop of package bootstrap. If suspend returns an error, the member may still be writing to
// its directory.
func (n *Core) suspend() error {
	n.cancel()
	n.loop.Wait()
	if err := n.Err(); err != nil { // the state loop saw the member die
		return err
	}
	c := n.Cluster()
	if c != nil {
		c.Driver.Close()
		n.state = c.Driver.Status().State
		if c.Member != nil {
			n.state = c.Member.State()
		}
	}
	// A member that has died cannot start again on the same data in this process. After such a death the restart can go
	// on only if the member was removed from the cluster or its data is damaged. In both cases the node gets new data.
	died, err := n.Runner.stop(context.Background())
	getsNewData := died && (errors.Is(err, embed.ErrRemoved) || errors.Is(err, embed.ErrDamaged))
	if err != nil && !getsNewData {
		return err
	}
	n.Runner.reset()
	if c != nil {
		if err := c.Close(); err != nil {
			n.Log.Info("leave gossip", "err", err) // the others detect on their own that this node is gone
		}
	}
	return nil
}

// startAgain repeats the steps of Start that suspend has undone. It does so even if Close has begun, since Close needs
// a running member to release the node's locks.
func (n *Core) startAgain() error {
	id := n.ID()
	n.monitor.led.Note(false)
	n.monitor.leaderless.Note(false)
	if err := n.loadFiles(); err != nil {
		return err
	}
	if n.ID() != id { // a new node ID means new data, so forget what was known about the old data
		n.SawVoters.Store(false)
		n.Clients.leases.ForgetInherited()
	}
	if !n.Temporary {
		n.Clients.leases.Redirect(n.Dir, n.Config().Cluster, n.Identity.Current().Files)
	}
	if err := n.connect(context.Background()); err != nil {
		return err
	}
	n.Files.Moved()
	return nil
}

// failRestart ends a node that cannot restart, as if its member had died.
func (n *Core) failRestart(err error) error {
	n.owner.End(err)
	n.Events.Add(events.Event{Type: "stopped", Text: fmt.Sprintf("the node cannot restart in-process: %v", err)})
	n.closeClients(wait.CanceledContext()) // otherwise calls of the recipes would wait for ever
	return err
}

// rekey switches the node to the secrets in the file paired.json, without stopping the member. That file holds the
// cluster and secret that the node got by pairing with another machine. The caller must hold n.changing. After an error
// the caller must restart the node, since some parts may still use the old secrets.
//
// If an old secret is no longer trusted, rekey closes every connection with another node, because any of them may have
// been authenticated with that secret. No lease expires and the raft leader does not change, since the connections are
// back within milliseconds.
func (n *Core) rekey() error {
	c := n.Cluster()
	was := n.Identity.Secrets()
	if c == nil || c.Member == nil {
		return errors.New("the node is not in a cluster")
	}
	if err := n.loadPairing(); err != nil {
		return err
	}
	if err := n.loadIdentity(); err != nil {
		return err
	}
	server, client, err := n.Identity.TLSConfigs()
	if err != nil {
		return err
	}
	cut := !n.Identity.Secrets().Covers(was)
	key := n.Identity.Secrets().GossipKey()
	c.Asker.Retrust(client, cut)
	if err := errors.Join(c.RPC.Retrust(server, cut), c.Gossip.Rekey(key[:], n.Identity.GossipSecrets())); err != nil {
		return err
	}
	// n.Member() is also nil while a member is still starting, and such a member may have read the old certificates.
	// The flag Started in the state file is always set before a member starts. So if the flag is false, no member is
	// starting, and the next member will read the new certificates.
	if m := n.Member(); m != nil {
		return m.Retrust(cut)
	} else if c.Member.State().Started {
		return errors.New("a member may be starting with the previous certificates")
	}
	return nil
}
