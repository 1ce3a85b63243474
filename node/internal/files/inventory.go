package files

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/wait"
)

// Files are not in etcd, so a quorum does not protect them. This file decides whether they allow a machine to be
// stopped or removed: whether this machine has its replicas, and which machine has the only one.

// An inventory is what the last reconciliation found on this machine. Replicator.mu guards it.
type inventory struct {
	revision int64            // of the keys "now"; 0 before the first reconciliation
	complete map[version]bool // the current versions that are here
	missing  string           // what must arrive before another machine may stop; empty if nothing
}

// A gap is a current version that this machine does not have.
type gap struct {
	holders    int  // the other running machines that have it
	hasEarlier bool // this machine has an earlier version, so it is no replacement
	failed     bool // this machine cannot get it
	searched   bool // this machine has looked for a holder for a while
	nodeDown   bool // a node that may have it is down
}

// isTolerable reports whether another machine may stop despite the gap. It may if the version has two other replicas,
// or is lost already. But a new machine that can fetch the version must do so first, since it may replace a holder.
func (g gap) isTolerable() bool {
	safeElsewhere := g.holders >= 2 && (g.hasEarlier || g.failed)
	lost := g.holders == 0 && g.searched && !g.nodeDown
	return safeElsewhere || lost
}

// updateInventory records which of the current versions this machine has.
func (r *reconciler) updateInventory(names map[string]keys, at int64) {
	s := inventory{revision: at, complete: map[version]bool{}}
	var running map[string]string
	absent := false
	for _, name := range slices.Sorted(maps.Keys(names)) {
		ver := version{name, names[name].current.Sum}
		if ver.sum == "" || !r.servesFiles() {
			continue
		}
		s.complete[ver] = r.store.IsComplete(name, ver.sum)
		if s.complete[ver] {
			// The fetch may have finished after this pass updated the symlinks. A program that waits in Settled reads
			// the symlink next, so that must change before the inventory does.
			r.updateLink(name, names[name].current)
			continue
		}
		if s.missing != "" {
			continue
		}
		if running == nil {
			running = r.Nodes()
			absent = slices.ContainsFunc(slices.Collect(maps.Keys(r.Known())), func(id string) bool { return running[id] == "" })
		}
		s.missing = r.describeGap(ver, gap{hasEarlier: r.store.Current(name).Sum != "", nodeDown: absent}, running)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inventory = s
	r.notifier.Broadcast()
}

// describeGap returns "" if the gap is tolerable.
func (rep *Replicator) describeGap(ver version, g gap, running map[string]string) string {
	rep.mu.Lock()
	defer rep.mu.Unlock()
	for node, h := range rep.view.inventories[ver.name] {
		if h.HasVersion(ver.sum) && running[node] != "" { // the keys of a replaced machine stay for a TTL
			g.holders++
		}
	}
	a := rep.fetches[ver]
	if a != nil {
		g.failed, g.searched = a.failed(), !a.since.IsZero() && time.Since(a.since) > reachTimeout
	}
	switch {
	case g.isTolerable():
		return ""
	case g.holders == 0 && g.searched:
		return "no running machine has " + rep.displayName(ver.name) + ", and a machine that may have them is missing"
	case g.holders > 0 && g.failed:
		return "only one machine has " + rep.displayName(ver.name) + ", and this one cannot get them: " + a.reason
	}
	return "this machine is still fetching " + rep.displayName(ver.name)
}

func (rep *Replicator) displayName(name string) string {
	if rep.app != "" {
		return "the files " + name + " of application " + rep.app
	}
	return "the files " + name
}

// withApps returns rep and the applications' Replicators, in a fixed order.
func (rep *Replicator) withApps() []*Replicator {
	if rep == nil {
		return nil
	}
	all, apps := []*Replicator{rep}, rep.Apps()
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		all = append(all, apps[name])
	}
	return all
}

// Missing describes the files that this machine needs before another may stop, or returns "". It does no I/O.
func (rep *Replicator) Missing() (missing string) {
	for _, rep := range rep.withApps() {
		rep.mu.Lock()
		if missing == "" && !rep.settled.Load() {
			missing = rep.inventory.missing
		}
		rep.mu.Unlock()
	}
	return missing
}

// Settled waits until no files are missing, including those of applications. From then on it returns at once, so that
// a later put does not make the machine unready.
func (rep *Replicator) Settled(ctx context.Context) error {
	for _, rep := range rep.withApps() {
		if rep.settled.Load() {
			continue
		}
		if err := rep.awaitInventory(ctx, func(s inventory) bool { return s.missing == "" }); err != nil {
			return err
		}
		rep.settled.Store(true)
	}
	return nil
}

// CatchUp waits until SoleReplicas reflects all puts that preceded the call.
func (rep *Replicator) CatchUp(ctx context.Context) error {
	for _, rep := range rep.withApps() {
		if err := rep.awaitInventory(ctx, func(inventory) bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

// awaitInventory waits for an inventory that is newer than the call and satisfies ok.
func (rep *Replicator) awaitInventory(ctx context.Context, ok func(inventory) bool) error {
	if !rep.servesFiles() {
		return nil
	}
	ctx, leave, err := rep.enter(ctx)
	if err != nil {
		return err
	}
	defer leave()
	last, err := withRetry(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return rep.etcd.Get(ctx, filekeys.FilesPrefix, append(clientv3.WithLastRev(), clientv3.WithKeysOnly())...)
	})
	if err != nil {
		return fmt.Errorf("read which files the cluster has: %w", err)
	}
	if len(last.Kvs) == 0 {
		return nil
	}
	wait.Signal(rep.needed)
	return rep.await(ctx, func() bool { return rep.inventory.revision >= last.Kvs[0].ModRevision && ok(rep.inventory) })
}

// A SoleReplica is the only replica of a current version.
type SoleReplica struct {
	Files       string // such as "the files index"
	Replicating bool   // another machine is fetching that version
}

// SoleReplicas returns, by node ID, the running machines that have the only replica of some files. It covers the
// applications that store files on this machine. It does no I/O.
func (rep *Replicator) SoleReplicas(isRunning func(id string) bool) map[string]SoleReplica {
	soles := map[string]SoleReplica{}
	for _, rep := range rep.withApps() {
		rep.mu.Lock()
		for _, name := range slices.Sorted(maps.Keys(rep.view.names)) {
			ver := version{name, rep.view.names[name].current.Sum}
			node := rep.soleHolder(ver, isRunning)
			if was, found := soles[node]; node == "" || (found && was.Replicating) {
				continue
			} else if replicating := rep.isReplicating(ver, node, isRunning); replicating || !found {
				soles[node] = SoleReplica{rep.displayName(name), replicating}
			}
		}
		rep.mu.Unlock()
	}
	return soles
}

// soleHolder returns the only running machine that has the version, or "". The caller holds mu.
func (rep *Replicator) soleHolder(ver version, isRunning func(id string) bool) (sole string) {
	if rep.inventory.complete[ver] { // its key may not be written yet
		sole = rep.cfg.ID()
	}
	for node, h := range rep.view.inventories[ver.name] {
		if ver.sum == "" || node == sole || !h.HasVersion(ver.sum) || !isRunning(node) {
			continue
		}
		if sole != "" {
			return ""
		}
		sole = node
	}
	return sole
}

// isReplicating reports whether a running machine other than holder is fetching the version. The caller holds mu.
func (rep *Replicator) isReplicating(ver version, holder string, isRunning func(id string) bool) bool {
	for node := range rep.view.machines {
		if _, failed := rep.view.inventories[ver.name][node].Errors[ver.sum]; node != holder && !failed && isRunning(node) {
			return true
		}
	}
	return false
}
