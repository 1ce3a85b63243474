package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

// closeMost is how long Close may take beyond CloseTimeout. Most of it is for stopping the member.
const closeMost = env.StopTimeout + 5*time.Second

// closeInTime closes the node, and gives up after a time limit. The limit is needed because an
// in-process read waits for the disk, whatever its context says. The remaining work ends when the
// disk answers, or with the process.
func (n *Core) closeInTime() error {
	n.Clients.Own.Drain(n.Life) // this process's handlers finish, while their results can still be stored
	n.parts.Closing()           // it has its own time limit
	closed := make(chan error, 1)
	go func() { closed <- n.close() }()
	// The sum overflows if CloseTimeout is the longest duration (no limit); max guards against that.
	t := time.NewTimer(max(n.cfg.CloseTimeout, n.cfg.CloseTimeout+cmp.Or(n.Hook.CloseMost, closeMost)))
	defer t.Stop()
	select {
	case err := <-closed:
		return err
	case <-t.C:
		return &problem.Error{Problem: problem.Problem{Code: "not-closed", What: "the node has not shut down", Why: "a part of it is still waiting, most likely for a disk that does not respond",
			Do: "kill the process, and check for disk errors with dmesg"}, Err: context.DeadlineExceeded}
	}
}

// close does the work of Close. DESIGN.md of package node explains the order of the steps.
func (n *Core) close() error {
	n.owner.Closing()
	n.changing <- struct{}{} // wait for a running restart, and block further ones
	n.Events.Add(events.Event{Type: "stopping", Text: "the node is shutting down"})
	var errs []error
	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.CloseTimeout)
	if n.Err() != nil {
		cancel() // the member has ended, so nothing can be released
	}
	if err := n.closeClients(ctx); err != nil && n.Err() == nil {
		errs = append(errs, fmt.Errorf("release what the node holds: %w", err))
	}
	n.Files.Close(ctx)
	cancel()
	n.Clients.leases.Close()
	n.cancel()
	stopped := n.stopMember()
	if stopped != nil && n.Err() == nil {
		errs = append(errs, stopped)
	}
	n.loop.Wait()
	n.tasks.Wait()
	n.owner.End(nil)
	n.Events.Add(events.Event{Type: "stopped", Text: events.Stopped})
	n.Events.Close()
	n.release(stopped == nil && n.Err() == nil)
	return errors.Join(errs...)
}

// stopMember ends the driver, then the member, then gossip and the cluster RPC, by which the
// others reach this node.
func (n *Core) stopMember() error {
	var errs []error
	if n.Cluster() != nil {
		n.Cluster().Driver.Close() // otherwise it would start the member again
	}
	if err := n.Runner.end((*embed.Member).Stop); err != nil {
		errs = append(errs, err)
	}
	n.Router.Close()
	if n.Cluster() != nil {
		if err := n.Cluster().Close(); err != nil {
			errs = append(errs, fmt.Errorf("leave gossip: %w", err))
		}
	}
	return errors.Join(errs...)
}

// kill ends the node as if its process were killed: it releases nothing and tells no other node.
// The test has shut hook.Gate, so no message reaches the other nodes. The files stay as they are,
// including the list of leases that the next start revokes.
func (n *Core) kill() {
	n.closeOnce.Do(func() {
		n.Clients.leases.Freeze()
		n.owner.Closing()
		n.changing <- struct{}{}
		n.cancel()
		if n.Cluster() != nil {
			n.Cluster().Driver.Close()
		}
		if err := n.Runner.end((*embed.Member).Abandon); err != nil {
			n.Log.Warn("kill", "err", err)
		}
		n.Router.Close()                       // so that the recipes reach nobody
		n.closeClients(wait.CanceledContext()) // callbacks are not waited for
		if n.Cluster() != nil {
			n.Cluster().Close()
		}
		n.loop.Wait()
		n.tasks.Wait()
		n.owner.End(nil)
		n.Events.Close()
		n.release(true)
	})
}

// Close releases what the node holds, and stops it. A second Close returns ErrClosed.
func (n *Core) Close() error {
	err := recipes.ErrClosed
	n.closeOnce.Do(func() { err = n.closeInTime() })
	return err
}

// letGo waits for the end of a member whose start was interrupted, and reports whether the member
// ended in time. On a new directory that takes milliseconds. If the member's files were removed
// before its end, the member would die, and a dead member stays in memory until the process ends.
func (n *Core) letGo() bool {
	cleared := embed.Clearing(n.Dir.Member())
	if cleared == nil {
		return true
	}
	select {
	case <-cleared:
		return true
	case <-time.After(env.StopTimeout):
		return false
	}
}

// release undoes takeDir and openControl. clean says that the member no longer
// uses the directory.
func (n *Core) release(clean bool) {
	n.Journal.Close()
	n.Files.release()
	if n.control != nil {
		n.control.Stop() // this removes the socket
	}
	if n.Temporary && clean {
		if err := os.RemoveAll(n.Dir.Path); err != nil {
			n.Log.Warn("remove temporary data directory", "dir", n.Dir.Path, "err", err)
		}
	}
	if n.own.lock != nil {
		if !n.Temporary {
			n.Dir.GiveFiles(n.Log)
		}
		if !clean {
			_ = n.Dir.UnmarkTemporary() // no sweep may take the files from a member that still runs
		}
		n.own.lock.Unlock()
	}
}

// closeClients releases what this process and its callers hold. Callers are told to end their
// work, and get time to do so.
func (n *Core) closeClients(ctx context.Context) error {
	given := make(chan error, 1)
	go func() {
		err := n.Clients.withApps(n.Clients.callers, func(c *recipes.Client) error { return c.Close(ctx) })
		n.parts.Close()
		given <- err
	}()
	err := n.Clients.Own.Close(ctx)
	if late := <-given; late != nil && ctx.Err() != nil {
		n.Log.Warn("some callers have not closed their connections; their holds expire with their leases", "err", late)
	}
	return err
}
