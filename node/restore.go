package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// RestoreOptions says how data is restored.
type RestoreOptions struct {
	// DryRun changes nothing, and says what would be done.
	DryRun bool

	// NoWait skips the wait for the end of locks and other holds in the old data. Set it only if
	// all programs that used this node have ended. Otherwise a lock could have two holders.
	NoWait bool
}

// Restored says what a restore did, or would do.
type Restored struct {
	From SnapshotInfo  `json:"from"` // what was restored
	Kept string        `json:"kept"` // the name of the replaced data, which can be restored too; empty if there was none, or if it is not replaced yet
	Lost int64         `json:"lost"` // how many revisions newer the replaced data was; 0 if that is not known
	Wait time.Duration `json:"wait"` // how long nothing is served, in nanoseconds, because a lock may still be held; a dry run on a running node gives the current value

	// These fields are set if the restore is done by one transaction, as in a cluster:
	Keys     int    `json:"keys,omitempty"`     // how many keys were put or deleted
	Settings int    `json:"settings,omitempty"` // how many settings got a new version
	Spared   string `json:"spared,omitempty"`   // what stayed as it was, for people; empty if the data was replaced
}

// Restore replaces this node's data. The argument from names a snapshot that Snapshots lists, data that
// an earlier restore has kept, or a file. The node goes on running: calls wait meanwhile, watches are
// told that their history was compacted, and fences go on growing. Keys on leases are not restored. If
// a process may still hold a lock, a leadership or a queue item, nothing is served until that lease has
// ended, however long its TTL is. A node that is closed meanwhile has its old data at its next start.
//
// The replaced data is kept in DataDir, and can be restored in the same way. Queue items that were
// finished since the snapshot come back, and the IDs given to Enqueue since then are forgotten.
//
// The above applies to a single node. Once its member has stopped, ctx no longer cancels Restore. There
// is one exception: if somebody holds a lock, and only keys and settings differ from the snapshot, a
// single node restores as a cluster does (see below), and the lock stays. With NoWait a single node
// always replaces its data.
//
// In a cluster nothing is stopped, and Restore waits for no lease. One transaction makes the program's
// own keys equal to the snapshot, and gives each setting a new version with the old value. Locks,
// queues, all other recipes and all keys on leases stay as they are. At most 50,000 keys, of 8 MiB in
// total, may differ. The node must have a member. Restore saves a snapshot before and after the
// transaction, and keeps both. Restored.Kept then has the form SNAPSHOT@REVISION; restoring that undoes
// this restore exactly. If the error wraps [recipes.ErrUnknownOutcome], call Restore again.
//
// If a restore is refused, the error wraps [ErrSnapshot], and nothing has changed.
func (n *Node) Restore(ctx context.Context, from string, opts ...RestoreOptions) (did Restored, err error) {
	if len(n.config().Join) > 0 {
		return n.restoreCluster(ctx, from, first(opts))
	}
	if did, done, err := n.restoreKeepingLocks(ctx, from, first(opts)); done {
		return did, err
	}
	end, err := n.snapshots.begin(ctx)
	if err != nil {
		return did, err
	}
	defer end()
	m, _ := n.runner.current()
	if len(n.config().Join) > 0 {
		return did, &Error{Problem: Problem{Code: "restore-cluster", What: "nothing was restored", Why: "this node was paired meanwhile", Do: "run the command again"}, Err: ErrSnapshot}
	}
	if m == nil || n.life.Err() != nil {
		return did, ErrClosed
	}
	r := &restoring{dir: n.dir, log: n.log}
	if err := r.find(from); err != nil {
		return did, err
	}
	did.From = r.from.info
	did.Lost = lostSince(r.from.info.Revision, m.Revision())
	if err := r.check(m.Status().Quota); err != nil {
		return did, err
	}
	if first(opts).DryRun {
		if !first(opts).NoWait {
			did.Wait = n.heldNow(ctx)
		}
		return did, nil
	}
	r.noWait = first(opts).NoWait
	n.snapshots.reads.Store(&did.From.Name)
	defer n.snapshots.reads.Store(nil)
	if err := r.takeIn(ctx); err != nil {
		return did, err
	}
	n.events.add(Event{Type: "restoring", Name: did.From.Path, Text: "data is being restored from " + did.From.Path})
	n.loop.Add(1) // so that Close waits for the restore
	defer n.loop.Done()
	if err := n.exchange(r, &did); err != nil {
		return did, err
	}
	n.events.add(Event{Type: "restored", Name: did.From.Path, Text: "data were restored from " + did.From.Path + "; the previous data is kept as " + did.Kept})
	return did, nil
}

// lostSince returns the number of revisions between was and now, or 0 if that is not known. It is
// not known if another restore lies between them, because a restore makes the revision jump (see
// memberdir.NextRevision).
func lostSince(was, now int64) int64 {
	if was == 0 || now < was || now-was >= 1<<40 {
		return 0
	}
	return now - was
}

// exchange stops the member, and starts it on the new data. After a failure, it starts the member on
// the old data.
func (n *Node) exchange(r *restoring, did *Restored) error {
	ctx := context.WithoutCancel(n.life)
	if died, err := n.runner.stop(ctx); died || err != nil {
		return errors.Join(fmt.Errorf("restore: %w", err), r.dir.DiscardNext())
	}
	state := n.state
	err := n.awaitHolders(r, did, &state)
	if err == nil {
		n.state.EtcdCluster, n.state.EtcdMember, n.state.Starts = state.EtcdCluster, state.EtcdMember, state.Starts
	} else if disk, lerr := n.dir.LoadState(); lerr == nil && disk.EtcdCluster != n.state.EtcdCluster { // the restore was committed despite the error
		n.state.EtcdCluster, n.state.EtcdMember, n.state.Starts, err = disk.EtcdCluster, disk.EtcdMember, disk.Starts, nil
	}
	ierr := r.dir.Install(n.state)
	if n.life.Err() != nil {
		return errors.Join(ErrClosed, ierr)
	}
	if ierr == nil {
		ierr = n.startSingle(ctx)
	}
	if ierr != nil { // the next start finishes the restore
		n.end(fmt.Errorf("restore: %w", ierr))
		return ierr
	}
	if n.life.Err() != nil { // nothing else would stop the new member
		return errors.Join(ErrClosed, n.runner.Stop(ctx))
	}
	n.awaitService()
	return err
}

// awaitService waits until the new member serves: scripts ask for the status right after a restore.
// A member that is alone elects itself in milliseconds. If its disk hangs, the status says so.
func (n *Node) awaitService() {
	ctx, cancel := context.WithTimeout(n.life, stopTimeout)
	defer cancel()
	if err := n.Ready(ctx); err != nil {
		n.log.Warn("the restored data is in place, and not served yet", "err", err)
	}
}

// awaitHolders waits until all leases of holders in the old data have ended, and then commits the
// restore.
func (n *Node) awaitHolders(r *restoring, did *Restored, state *bootstrap.State) error {
	stopped := time.Now()
	held, known := r.held(true)
	did.Wait = held
	if held > 0 {
		free := stopped.Add(held)
		n.holders.Store(&free)
		defer n.holders.Store(nil)
		n.log.Info("a restore waits until the locks of other processes are free", "for", held)
	}
	select {
	case <-time.After(time.Until(stopped.Add(held))):
	case <-n.life.Done():
		return ErrClosed
	}
	kept, err := r.order(state, known, time.Now())
	did.Kept = kept
	return err
}

// Restore is [Node.Restore] on the data directory of a single node that is stopped, or that fails to start.
// It uses only cfg.DataDir, cfg.WALDir and cfg.Logger. If WALDir is empty, it uses the log directory that
// the node last had. Restore must run as the owner of the directory, or as root. It also works if the old
// data cannot be read. It waits until the old locks have expired; a dry run gives that time in
// [Restored.Wait].
func Restore(ctx context.Context, cfg Config, from string, opts ...RestoreOptions) (did Restored, err error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	dir := cfg.dataDir()
	dir.Path, err = filepath.Abs(cfg.DataDir)
	if err != nil || cfg.DataDir == "" {
		return did, refuse("no data directory is named", "DataDir is empty", "set it to the directory of the node")
	}
	if err := dir.CheckOwner(); err != nil {
		return did, err
	}
	lock, err := dirlock.Lock(dir.Path)
	if errors.Is(err, dirlock.ErrInUse) {
		return did, &Error{Problem: Problem{Code: "in-use", What: "a node uses " + dir.Path, Why: err.Error(), Do: "run the command without --data-dir, so that the node restores its data itself; or stop the node"}, Err: ErrInUse}
	}
	if err != nil {
		return did, datadir.Refuse("the data directory "+dir.Path+" cannot be written", err.Error(), problem.Writable(dir.Path, err), err)
	}
	defer lock.Unlock()
	state, damaged, err := stateForRestore(dir)
	if err != nil {
		return did, err
	}
	dir.WAL = cmp.Or(dir.WAL, state.WALDir, dir.WALBeforeReset())
	state.WALDir = dir.WAL
	r := &restoring{dir: dir, log: cfg.Logger}
	if err := r.dir.Install(state); err != nil { // finish a restore that was committed earlier
		return did, err
	}
	if err := r.find(from); err != nil {
		return did, err
	}
	did.From = r.from.info
	if err := r.check(0); err != nil {
		return did, err
	}
	r.noWait = first(opts).NoWait
	held, known := r.held(state.Started || state.Member || damaged)
	did.Lost = lostSince(did.From.Revision, known)
	did.Wait = held
	if first(opts).DryRun {
		return did, nil
	}
	free := time.After(held)
	if err := r.takeIn(ctx); err != nil {
		return did, err
	}
	select {
	case <-free:
	case <-ctx.Done():
		return did, errors.Join(context.Cause(ctx), r.dir.DiscardNext())
	}
	if damaged {
		if err := dir.SetStateAside(); err != nil {
			return did, errors.Join(err, r.dir.DiscardNext())
		}
	}
	if did.Kept, err = r.order(&state, known, time.Now()); err != nil {
		return did, err // the next start checks whether the restore was committed
	}
	return did, r.dir.Install(state)
}

// stateForRestore reads the node's identity. A single node that has lost its identity gets a new
// one, since no other node knew the old one.
func stateForRestore(dir datadir.Dir) (s bootstrap.State, damaged bool, err error) {
	s, err = dir.LoadState()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return bootstrap.NewState(), false, nil
	case errors.Is(err, bootstrap.ErrStateDamaged):
		return bootstrap.NewState(), true, nil
	case err != nil:
		return s, false, err
	case s.Pledge != nil || s.Home != (bootstrap.Hash{}):
		return s, false, &Error{Problem: Problem{Code: "restore-cluster", What: "the node of " + dir.Path + " is part of a cluster", Why: "the other nodes have copies of its data, and would keep using them",
			Do: "start it, and run the command without --data-dir; if its data is lost: " + adviceInCluster(datadir.Dir{Path: dir.Path, WAL: s.WALDir})}, Err: ErrSnapshot}
	}
	return s, false, nil
}
