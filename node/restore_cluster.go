package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/node/internal/setback"
	"github.com/quorate/quorate/recipes"
)

// withAllStopped is the advice for a restore that one transaction cannot do.
const withAllStopped = `restore the cluster with all nodes stopped, as docs/snapshots.md says`

// spared is what a restore in a running cluster leaves as it is.
const spared = "locks, elections, queues, topics, schedules, services, files, applications, keys on leases"

// restoreCluster is Restore by one transaction. A node of a cluster always restores this way.
func (n *Node) restoreCluster(ctx context.Context, from string, o RestoreOptions) (did Restored, err error) {
	m, _ := n.runner.current()
	if m == nil {
		return did, n.snapshots.noData("restore", "peer snapshot restore")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.life, cancel)()
	want, err := n.readWanted(ctx, from, &did)
	if err != nil {
		return did, err
	}
	store := setback.Store{Client: m.Client(), Propose: m.Propose, Room: room(m.Status()), By: n.client.Owner()}
	differs, err := store.Look(ctx, want)
	did.Keys, did.Settings, did.Spared = differs.Keys, differs.Settings, spared
	if err != nil || o.DryRun || differs == (setback.Result{}) {
		return did, n.notSetBack(err)
	}
	before, err := n.snapshots.takeNow(ctx)
	if err != nil {
		return did, err
	}
	result, err := store.Run(ctx, want)
	did.Keys, did.Settings = result.Keys, result.Settings
	if result.Revision != 0 {
		did.Kept = n.undoOf(ctx, before, result.Revision)
		n.events.add(Event{Type: "restored", Name: did.From.Path, Text: "keys and settings were restored from " + did.From.Path + "; the previous ones are kept as " + did.Kept})
	}
	if err != nil && result.Revision != 0 {
		return did, &Error{Err: err, Problem: Problem{Code: "restore-unproven", What: "the restore took effect, but some keys may differ from the snapshot", Why: err.Error(),
			Do: "run the same command again; to undo it: peer snapshot restore " + did.Kept}}
	}
	return did, n.notSetBack(err)
}

// readWanted reads the keys to restore. from may end in @ and a revision.
func (n *Node) readWanted(ctx context.Context, from string, did *Restored) (map[string]string, error) {
	end, err := n.snapshots.begin(ctx) // hold the snapshot lock, so that this snapshot is not deleted meanwhile
	if err != nil {
		return nil, err
	}
	defer end()
	from, at := splitRevision(from)
	r := &restoring{dir: n.dir, log: n.log}
	if err := r.find(from); err != nil {
		return nil, err
	}
	if r.from.kept.Dir != "" {
		return nil, &Error{Err: ErrSnapshot, Problem: Problem{Code: "restore-cluster", What: "a running cluster can restore only a snapshot file", Why: "a name that begins with kept- is an old data directory",
			Do: "name a snapshot; or " + withAllStopped}}
	}
	if did.From = r.from.info; at != 0 {
		did.From.Revision = at
	}
	return memberdir.SnapshotKeys(r.from.info.Path, at, setback.Restores)
}

// splitRevision splits NAME@REVISION. The revision is 0 if from has another form, or is the name of an
// existing file.
func splitRevision(from string) (name string, at int64) {
	if i := strings.LastIndexByte(from, '@'); i > 0 {
		rev, err := strconv.ParseInt(from[i+1:], 10, 64)
		if _, serr := os.Stat(from); err == nil && rev > 0 && serr != nil {
			return from[:i], rev
		}
	}
	return from, 0
}

// undoOf returns the name that restores the store as it was just before that revision. It takes a
// snapshot at once, whose history normally still has that state. If the history lacks that state,
// undoOf returns the earlier snapshot.
func (n *Node) undoOf(ctx context.Context, before SnapshotInfo, revision int64) string {
	after, err := n.snapshots.takeNow(ctx)
	if err == nil {
		_, err = memberdir.SnapshotKeys(after.Path, revision-1, func(string) bool { return false })
	}
	if err != nil {
		n.log.Warn("undoing this restore will not bring back what was written just before it", "err", err)
		return before.Name
	}
	return fmt.Sprintf("%s@%d", after.Name, revision-1)
}

// room returns how many bytes a request may add before the database reaches its quota.
func room(s embed.Status) int64 {
	switch {
	case len(s.Alarms) > 0:
		return 0
	case s.Quota == 0:
		return math.MaxInt64
	}
	return (s.Quota - s.DBSize) / 2 // a key takes more room in the database than in a request
}

// notSetBack says why nothing was restored.
func (n *Node) notSetBack(err error) error {
	var p Problem
	switch {
	case err == nil:
		return nil
	case errors.Is(err, recipes.ErrUnknownOutcome):
		return &Error{Err: err, Problem: Problem{Code: "restore-unknown", What: "nobody knows whether the restore took effect", Why: "no answer came; a restore takes effect completely or not at all",
			Do: "run the same command again; the newest saved snapshot has the data from before: peer snapshot ls"}}
	case n.life.Err() != nil:
		return context.Cause(n.life)
	case errors.Is(err, setback.ErrLarge):
		p = Problem{Code: "restore-large", What: "a running cluster cannot restore this snapshot", Why: err.Error(), Do: withAllStopped}
	case errors.Is(err, setback.ErrBusy):
		p = Problem{Code: "restore-busy", What: "nothing was restored", Why: err.Error(), Do: "stop the programs that write most, and run the same command again"}
	case errors.Is(err, rpctypes.ErrNoSpace):
		p = Problem{Code: "restore-space", What: "there is no room to restore", Why: "the database is near its quota, or refuses writes", Do: "see peer status; delete what is not needed, or " + withAllStopped}
	default:
		return fmt.Errorf("restore: %w", err)
	}
	return &Error{Problem: p, Err: errors.Join(ErrSnapshot, err)}
}
