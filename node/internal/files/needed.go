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

// Files are not in the store, so a majority of members does not protect them. This file says whether they
// allow a machine to go: whether this machine has got its copies, and which machine has the only copy.

// A stock is what a round has found on this machine. Keeper.mu guards it.
type stock struct {
	at    int64            // the revision of the keys "now" that the round has seen; 0 before the first round
	whole map[version]bool // the current versions that are here
	lacks string           // what the next machine must wait for; empty if nothing
}

// A gap is a current version that this machine does not have.
type gap struct {
	holders int  // the other running machines that have it
	earlier bool // this machine has an earlier version, so it is no replacement
	failed  bool // this machine cannot get it
	sought  bool // this machine has looked for a holder for a while
	absent  bool // some node of the cluster does not run, and may have it
}

// bearable reports whether another machine may go in spite of the gap. It may if the version has two other
// copies, or if it is lost already. But a new machine that can get its copy must get it first, since it
// may be the replacement of a holder.
func (g gap) bearable() bool {
	return (g.holders >= 2 && (g.earlier || g.failed)) || (g.holders == 0 && g.sought && !g.absent)
}

// takeStock records which of the current versions this machine has.
func (r *round) takeStock(names map[string]keys, at int64) {
	s := stock{at: at, whole: map[version]bool{}}
	var running map[string]string
	absent := false
	for _, name := range slices.Sorted(maps.Keys(names)) {
		of := version{name, names[name].now.Sum}
		if of.sum == "" || !r.serves() {
			continue
		}
		s.whole[of] = r.store.IsComplete(name, of.sum)
		if s.whole[of] {
			// The fetch may have ended after this round set the links. A program that waits in Settled reads the
			// link next, so the link must change before the stock does.
			r.link(name, names[name].now)
			continue
		}
		if s.lacks != "" {
			continue
		}
		if running == nil {
			running = r.Nodes()
			absent = slices.ContainsFunc(slices.Collect(maps.Keys(r.Known())), func(id string) bool { return running[id] == "" })
		}
		s.lacks = r.lack(of, gap{earlier: r.store.Current(name).Sum != "", absent: absent}, running)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stock = s
	r.news.Broadcast()
}

// lack describes the gap, or returns "" if it is bearable.
func (k *Keeper) lack(of version, g gap, running map[string]string) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node, h := range k.view.has[of.name] {
		if h.Whole(of.sum) && running[node] != "" { // the keys of a replaced machine stay for a TTL
			g.holders++
		}
	}
	a := k.attempts[of]
	if a != nil {
		g.failed, g.sought = a.failed(), !a.since.IsZero() && time.Since(a.since) > reachTimeout
	}
	switch {
	case g.bearable():
		return ""
	case g.holders == 0 && g.sought:
		return "no running machine has " + k.called(of.name) + ", and a machine that may have them is missing"
	case g.holders > 0 && g.failed:
		return "only one machine has " + k.called(of.name) + ", and this one cannot get them: " + a.why
	}
	return "this machine is still fetching " + k.called(of.name)
}

func (k *Keeper) called(name string) string {
	if k.app != "" {
		return "the files " + name + " of application " + k.app
	}
	return "the files " + name
}

// all returns k and the Keepers of the applications, in a fixed order.
func (k *Keeper) all() []*Keeper {
	if k == nil {
		return nil
	}
	all, apps := []*Keeper{k}, k.Apps()
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		all = append(all, apps[name])
	}
	return all
}

// Lacks says which files this machine must get before another machine may go, or returns "". It does no I/O.
func (k *Keeper) Lacks() (lacks string) {
	for _, k := range k.all() {
		k.mu.Lock()
		if lacks == "" && !k.settled.Load() {
			lacks = k.stock.lacks
		}
		k.mu.Unlock()
	}
	return lacks
}

// Settled waits until this machine lacks no files, also of applications. After that it returns at once, so
// that a later put does not take a machine's readiness away.
func (k *Keeper) Settled(ctx context.Context) error {
	for _, k := range k.all() {
		if k.settled.Load() {
			continue
		}
		if err := k.awaitStock(ctx, func(s stock) bool { return s.lacks == "" }); err != nil {
			return err
		}
		k.settled.Store(true)
	}
	return nil
}

// CatchUp waits until Soles knows all that was put before the call.
func (k *Keeper) CatchUp(ctx context.Context) error {
	for _, k := range k.all() {
		if err := k.awaitStock(ctx, func(stock) bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

// awaitStock waits for a stock that is newer than the call, and for which ok returns true.
func (k *Keeper) awaitStock(ctx context.Context, ok func(stock) bool) error {
	if !k.serves() {
		return nil
	}
	ctx, leave, err := k.enter(ctx)
	if err != nil {
		return err
	}
	defer leave()
	last, err := ask(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return k.etcd.Get(ctx, filekeys.FilesPrefix, append(clientv3.WithLastRev(), clientv3.WithKeysOnly())...)
	})
	if err != nil {
		return fmt.Errorf("read which files the cluster has: %w", err)
	}
	if len(last.Kvs) == 0 {
		return nil
	}
	wait.Signal(k.needed)
	return k.await(ctx, func() bool { return k.stock.at >= last.Kvs[0].ModRevision && ok(k.stock) })
}

// A Sole says that a machine has the only copy of a current version.
type Sole struct {
	Files  string // such as "the files index"
	Coming bool   // another machine is fetching that version
}

// Soles returns, by node ID, the machines that have the only copy of some files. It counts only the machines
// for which runs returns true. It knows the files of the applications that store files on this machine.
// It does no I/O.
func (k *Keeper) Soles(runs func(id string) bool) map[string]Sole {
	soles := map[string]Sole{}
	for _, k := range k.all() {
		k.mu.Lock()
		for _, name := range slices.Sorted(maps.Keys(k.view.names)) {
			of := version{name, k.view.names[name].now.Sum}
			node := k.soleHolder(of, runs)
			if was, found := soles[node]; node == "" || (found && was.Coming) {
				continue
			} else if coming := k.coming(of, node, runs); coming || !found {
				soles[node] = Sole{k.called(name), coming}
			}
		}
		k.mu.Unlock()
	}
	return soles
}

// soleHolder returns the only running machine that has the version, or "". The caller holds mu.
func (k *Keeper) soleHolder(of version, runs func(id string) bool) (sole string) {
	if k.stock.whole[of] { // its key may not be written yet
		sole = k.cfg.ID()
	}
	for node, h := range k.view.has[of.name] {
		if of.sum == "" || node == sole || !h.Whole(of.sum) || !runs(node) {
			continue
		}
		if sole != "" {
			return ""
		}
		sole = node
	}
	return sole
}

// coming reports whether a running machine other than holder is fetching the version. The caller holds mu.
func (k *Keeper) coming(of version, holder string, runs func(id string) bool) bool {
	for node := range k.view.machines {
		if _, failed := k.view.has[of.name][node].Wrong[of.sum]; node != holder && !failed && runs(node) {
			return true
		}
	}
	return false
}
