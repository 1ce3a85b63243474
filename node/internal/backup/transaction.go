package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/replace"
	"github.com/quorate/quorate/node/internal/rollback"
	"github.com/quorate/quorate/recipes"
)

// withAllStopped is the advice for a restore that one transaction cannot do.
const withAllStopped = `restore the cluster with all nodes stopped, as "Set a whole cluster back to a snapshot" in docs/operations.md says`

// spared is what a restore in a running cluster leaves as it is.
const spared = "locks, elections, queues, topics, schedules, services, files, applications, keys on leases"

// restoreCluster is Restore by one transaction. A node of a cluster always restores this way.
func (n *Backup) restoreCluster(ctx context.Context, from string, o Options) (did Restored, err error) {
	if n.Starting() {
		return did, env.StillStarting(embed.ErrSnapshot)
	}
	m := n.Member()
	if m == nil {
		return did, n.noData("restore", "peer snapshot restore NAME")
	}
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	want, err := n.readWanted(ctx, from, &did)
	if err != nil {
		return did, err
	}
	store := rollback.Store{Client: m.Client(), Propose: m.Propose, Room: room(m.Status()), By: n.Started().Owner()}
	differs, err := store.Look(ctx, want)
	did.Keys = differs.Keys
	did.Settings = differs.Settings
	did.Spared = spared
	if err == nil && fencesMayFall(did.From, m) {
		if did.Warning != "" {
			did.Warning += "; and "
		}
		did.Warning += fmt.Sprintf("fencing tokens may decrease: the snapshot is from another cluster, whose fences had reached %d or more, and this cluster continues from %d. "+
			"A resource that has seen a higher fence rejects the next holders. A running cluster cannot raise its fences; to raise them, %s", did.From.Revision, m.Revision(), withAllStopped)
		if !o.DryRun {
			n.Log.Warn(did.Warning)
		}
	}
	if err != nil || o.DryRun || differs == (rollback.Result{}) {
		return did, n.notRolledBack(err)
	}
	before, err := n.takeNow(ctx)
	if err != nil {
		return did, err
	}
	result, err := store.Run(ctx, want)
	did.Keys, did.Settings = result.Keys, result.Settings
	if result.Revision != 0 {
		did.Kept = n.undoOf(ctx, before, result.Revision)
		n.Events.Add(events.Event{Type: "restored", Name: did.From.Path, Text: "keys and settings were restored from " + did.From.Path + "; the previous ones are retained as " + did.Kept})
	}
	if err != nil && result.Revision != 0 {
		return did, &problem.Error{Err: err, Problem: problem.Problem{Code: "restore-unproven", What: "the restore took effect, but some keys may differ from the snapshot", Why: err.Error(),
			Do: "run the same command again; to undo it: peer snapshot restore " + did.Kept}}
	}
	return did, n.notRolledBack(err)
}

// fencesMayFall reports whether the cluster of a snapshot may have given out higher fences than the cluster
// of m gives out next. Within one cluster, fences only grow. A cluster that began with a restore or a
// take-over has raised its revision above all earlier ones, by the clock.
func fencesMayFall(in replace.Snapshot, m *embed.Member) bool {
	if now := m.Revision(); in.Revision > now || now >= raisedRevision {
		return in.Revision > now
	}
	ids, _ := memberdir.SnapshotMembers(in.Path) // without them, the snapshot counts as another cluster's
	return !slices.ContainsFunc(m.Members(), func(x embed.MemberInfo) bool { return slices.Contains(ids, x.ID) })
}

// raisedRevision is a revision that only a restore reaches; see memberdir.NextRevision.
const raisedRevision = 1 << 40

// readWanted reads the keys to restore. from may end in @ and a revision.
func (n *Backup) readWanted(ctx context.Context, from string, did *Restored) (map[string]string, error) {
	end, err := n.UseData(ctx) // hold the snapshot lock, so that this snapshot is not deleted meanwhile
	if err != nil {
		return nil, err
	}
	defer end()
	from, at := splitRevision(from)
	r := &replace.Data{Dir: n.Dir, Log: n.Log}
	if err := r.Find(from); err != nil {
		return nil, err
	}
	if r.Kept.Dir != "" {
		return nil, &problem.Error{Err: embed.ErrSnapshot, Problem: problem.Problem{Code: "restore-cluster", What: "a running cluster can restore only a snapshot file", Why: "a name that begins with kept- is an old data directory",
			Do: "name a snapshot; or " + withAllStopped}}
	}
	did.From, did.Warning = r.From, r.Warning
	if at != 0 {
		did.From.Revision = at
	}
	return memberdir.SnapshotKeys(r.From.Path, at, rollback.Restores)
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
func (n *Backup) undoOf(ctx context.Context, before replace.Snapshot, revision int64) string {
	after, err := n.takeNow(ctx)
	if err == nil {
		_, err = memberdir.SnapshotKeys(after.Path, revision-1, func(string) bool { return false })
	}
	if err != nil {
		n.Log.Warn("undoing this restore will not bring back what was written just before it", "err", err)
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

// notRolledBack says why nothing was restored.
func (n *Backup) notRolledBack(err error) error {
	var p problem.Problem
	switch {
	case err == nil:
		return nil
	case errors.Is(err, recipes.ErrUnknownOutcome):
		return &problem.Error{Err: err, Problem: problem.Problem{Code: "restore-unknown", What: "it is unknown whether the restore took effect", Why: "there was no response; a restore is atomic",
			Do: "run the same command again; the newest saved snapshot has the data from before: peer snapshot ls"}}
	case n.Life.Err() != nil:
		return context.Cause(n.Life)
	case errors.Is(err, rollback.ErrLarge):
		p = problem.Problem{Code: "restore-large", What: "a running cluster cannot restore this snapshot", Why: err.Error(), Do: withAllStopped}
	case errors.Is(err, rollback.ErrBusy):
		p = problem.Problem{Code: "restore-busy", What: "nothing was restored", Why: err.Error(), Do: "stop the programs that write most, and run the same command again"}
	case errors.Is(err, rpctypes.ErrNoSpace):
		p = problem.Problem{Code: "restore-space", What: "there is not enough space to restore", Why: "the database is near its quota, or rejects writes", Do: "see peer status; delete what is not needed, or " + withAllStopped}
	default:
		return fmt.Errorf("restore: %w", err)
	}
	return &problem.Error{Problem: p, Err: errors.Join(embed.ErrSnapshot, err)}
}
