package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/files/store"
)

const (
	verifyInterval       = 10 * time.Second // interval of the check for locks that readers released, and for removed files
	retryDelay           = time.Second      // after a failed reconciliation
	maxRetryDelay        = 30 * time.Second
	maxConcurrentFetches = 8
	maxReasonLen         = 300
)

// A fetchState tracks the attempts to fetch one version.
type fetchState struct {
	cancel    context.CancelFunc // nil while no fetch runs
	put       string             // the ID (Record.Put) of the put for which the last fetch began
	tries     int
	hadSource bool // another machine had the complete version when the last fetch began

	err       error // the error of the last try
	reason    string
	since     time.Time // the time of the first failure
	notBefore time.Time
}

// A reconciler makes the disk match the keys. Only reconcileLoop uses it, so symlinks and keys change one at a time.
type reconciler struct {
	*Replicator
	lease       clientv3.LeaseID
	roundEpoch  *epoch
	written     map[string]lastWrite // the last write of each key under this lease
	verify      bool
	retry       bool // something has failed, or is to be tried later
	writeFailed bool
}

// lastWrite is the last write of one of this node's keys.
type lastWrite struct {
	value    string // "" for a deletion
	revision int64  // 0 if it is not known whether it took effect
}

func (rep *Replicator) reconcileLoop() {
	r := reconciler{Replicator: rep, written: map[string]lastWrite{}}
	tick := time.NewTicker(verifyInterval)
	defer tick.Stop()
	for {
		var soon <-chan time.Time
		if r.retry {
			soon = time.After(retryDelay)
		}
		r.verify, r.retry = false, false
		select {
		case <-rep.ctx.Done():
			return
		case <-rep.wakeup:
		case <-soon:
		case <-tick.C:
			r.verify = true
		}
		r.reconcile()
	}
}

func (r *reconciler) reconcile() {
	var err error
	if r.roundEpoch, err = r.enterEpoch(); err != nil {
		return
	}
	defer r.roundEpoch.work.Done()
	onDisk := r.store.Names()
	r.mu.Lock()
	fresh := r.view.isFresh()
	names := maps.Clone(r.view.names)
	at := r.view.filesRev
	r.mu.Unlock()
	if !fresh {
		return // a stale view could lead back to an older version
	}
	if !r.confirmView(r.roundEpoch.ctx, names) {
		r.retry = true
		return
	}
	defer r.updateInventory(names, at)
	if lease := clientv3.LeaseID(r.Replicator.lease.Load()); lease != r.lease {
		r.lease, r.written = lease, map[string]lastWrite{}
	}
	for _, name := range onDisk {
		if _, ok := names[name]; !ok {
			names[name] = keys{}
		}
	}
	wanted := map[version]bool{}
	for name, ks := range names {
		if r.verify {
			r.store.Verify(name)
		}
		r.updateLink(name, ks.current)
		for _, v := range []record{ks.current, ks.pending} {
			if ver := (version{name, v.Sum}); v.Sum != "" && !wanted[ver] {
				put := v.Put
				if ks.pending.Sum == v.Sum {
					put = ks.pending.Put
				}
				wanted[ver] = r.maybeFetch(ver, put, v.Sum == ks.current.Sum)
			}
		}
	}
	r.cancelUnwanted(wanted)
	if r.verify { // a container may have mounted the directory of a removed name, but an application must not leave any number of them
		r.store.PruneEmpty(func(name string) bool {
			return names[name].current.Sum != "" || (r.app == "" && names[name].current.Deleted)
		})
	}
	if len(names) == 0 {
		return
	}
	// A machine that cannot write its keys still deletes them, and so frees the space of removed names.
	writes := !r.servesFiles() ||
		r.writeKey(filekeys.MachineKey(r.cfg.ID()), filekeys.Encode(filekeys.Machine{V: filekeys.Format, Name: r.cfg.Name, RPC: r.RPC()}))
	for name, ks := range names {
		if !writes && ks.hasVersion() {
			continue
		}
		r.dropOrphan(name, ks.pending)
		if r.advertiseAndPrune(name, ks) {
			continue
		}
		writes = false
		if !ks.hasVersion() && r.writeFailed { // even a delete has failed, so the next one would too
			return
		}
	}
	r.dropUnused(names)
}

// updateLink points the symlink at the version in the key "now". If that key is missing or unreadable, the symlink
// stays: etcd may have been emptied.
func (r *reconciler) updateLink(name string, current record) {
	linked := r.store.Current(name)
	var err error
	isBehind := linked.Sum != current.Sum || linked.Number != current.Number
	switch {
	case current.Deleted && linked.Sum != "":
		if err = r.store.Unlink(name); err == nil {
			r.cfg.Event(name, fmt.Sprintf("the files %s were removed by version %d", name, current.Number))
		}
	case current.Sum != "" && isBehind && r.store.IsComplete(name, current.Sum):
		if err = r.store.Switch(name, current.Record); err == nil {
			r.cfg.Event(name, fmt.Sprintf("this machine has version %d of the files %s", current.Number, name))
		}
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.linkErrs, name)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.linkErrs, name)
	} else {
		r.retry = true
		if r.linkErrs[name] == nil {
			r.linkErrs[name] = fmt.Errorf("its link cannot be changed: %w", err)
		}
	}
	r.notifier.Broadcast()
}

// maybeFetch starts a fetch if one is due. It reports whether the version is missing and wanted.
func (r *reconciler) maybeFetch(ver version, put string, isCurrent bool) bool {
	if r.store.IsComplete(ver.name, ver.sum) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cfg.Client && (r.watchers[ver.name] == 0 || !isCurrent) {
		return false
	}
	a, source := r.fetches[ver], r.view.hasSource(r.cfg.ID(), ver)
	if a == nil {
		a = &fetchState{}
		r.fetches[ver] = a
	}
	running := 0
	for _, other := range r.fetches {
		if other.cancel != nil {
			running++
		}
	}
	hasNewSource := source && !a.hadSource
	switch {
	case a.cancel != nil, running == maxConcurrentFetches, !source && !isCurrent: // fetch "next" only once a source has it
	case a.put == put && !hasNewSource && time.Now().Before(a.notBefore):
		r.retry = true
	default:
		if a.put != put {
			*a = fetchState{put: put}
		}
		var ctx context.Context
		ctx, a.cancel = context.WithCancel(r.roundEpoch.ctx)
		a.hadSource = source
		rep := r.Replicator
		try := a.tries
		t := r.roundEpoch
		t.work.Add(1)
		r.work.Go(func() {
			defer t.work.Done()
			rep.fetch(ctx, ver, a, try)
		})
	}
	if !source && isCurrent && a.since.IsZero() {
		a.since = time.Now()
	}
	return true
}

func (rep *Replicator) fetch(ctx context.Context, ver version, a *fetchState, try int) {
	err := rep.store.Fetch(ctx, ver.name, ver.sum, rep.sources(ver, try))
	canceled := ctx.Err() != nil
	rep.mu.Lock()
	defer rep.mu.Unlock()
	defer rep.wake()
	rep.notifier.Broadcast()
	a.cancel()
	a.cancel = nil
	if err == nil || canceled {
		delete(rep.fetches, ver)
		return
	}
	if a.err == nil || errors.Is(a.err, store.ErrNoSource) != errors.Is(err, store.ErrNoSource) {
		a.reason = reasonOf(err) // keep the reason stable, since each change costs an etcd write
		rep.cfg.Log.Info("files cannot be fetched", "name", ver.name, "err", err)
	}
	if a.since.IsZero() {
		a.since = time.Now()
	}
	a.err, a.notBefore = err, time.Now().Add(min(retryDelay<<min(a.tries, 5), maxRetryDelay))
	a.tries++
}

// reasonOf returns the text of an error without its advice, for other machines to show.
func reasonOf(err error) string {
	why := err.Error()
	if p, ok := errors.AsType[*problem.Error](err); ok {
		why = p.What + ": " + p.Why
	}
	return text.ShortenRunes(why, maxReasonLen)
}

// cancelUnwanted cancels the fetches of versions that no key refers to any more.
func (r *reconciler) cancelUnwanted(wanted map[version]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ver, a := range r.fetches {
		switch {
		case wanted[ver]:
		case a.cancel != nil:
			a.cancel()
		default:
			delete(r.fetches, ver)
		}
	}
}

// advertiseAndPrune publishes which versions of name this machine has, and then removes those that it no longer
// advertises. It returns false if the etcd write did not succeed.
func (r *reconciler) advertiseAndPrune(name string, ks keys) bool {
	now := time.Now()
	if ks.current.Deleted { // keep no leftovers for a retry
		now = now.Add(store.LeftoverTTL)
	}
	complete, drop := r.store.PlanGC(name, []string{ks.current.Sum, ks.pending.Sum}, now)
	if r.servesFiles() {
		value := ""
		if ks.hasVersion() {
			value = filekeys.Encode(r.buildInventory(name, complete, ks))
		}
		var unchanged []clientv3.Cmp
		if len(drop) > 0 || value == "" { // otherwise a put could rely on a version that is being removed here
			unchanged = []clientv3.Cmp{
				clientv3.Compare(clientv3.ModRevision(filekeys.CurrentKey(name)), "=", ks.current.revision),
				clientv3.Compare(clientv3.ModRevision(filekeys.PendingKey(name)), "=", ks.pending.revision),
			}
		}
		if !r.writeKey(filekeys.InventoryKey(r.cfg.ID(), name), value, unchanged...) {
			return false
		}
	}
	for _, sum := range drop {
		if erase := r.store.Remove(name, sum); erase != nil {
			r.work.Go(erase)
		}
	}
	return true
}

func (r *reconciler) buildInventory(name string, complete []string, ks keys) filekeys.Inventory {
	current := r.store.Current(name)
	h := filekeys.Inventory{V: filekeys.Format, Sums: complete, Current: current.Sum, Number: current.Number, Errors: map[string]filekeys.FetchError{}}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, sum := range []string{ks.current.Sum, ks.pending.Sum} {
		// One refused connection is not reported as a failure.
		if a := r.fetches[version{name, sum}]; a != nil && a.failed() && !slices.Contains(complete, sum) {
			h.Errors[sum] = filekeys.FetchError{Why: a.reason, Put: a.put}
		}
	}
	if err := r.linkErrs[name]; err != nil && ks.current.Sum != "" {
		h.Errors[ks.current.Sum] = filekeys.FetchError{Why: reasonOf(err)}
	}
	return h
}

// reachTimeout is how long a machine tries to reach others before it reports that the fetch has failed.
const reachTimeout = 10 * time.Second

func (f *fetchState) failed() bool {
	return f.err != nil && (!errors.Is(f.err, store.ErrNoSource) || time.Since(f.since) > reachTimeout)
}

// writeKey sets one of this node's keys to value, unless the key has that value already. The value ""
// deletes the key. write reports whether the key has the value now.
func (r *reconciler) writeKey(key, value string, conditions ...clientv3.Cmp) bool {
	if r.lease == 0 && value != "" {
		return false
	}
	r.mu.Lock()
	seen, seenAt := r.view.ownValues[key], r.view.inventoryRev
	r.mu.Unlock()
	last, wrote := r.written[key]
	alreadyAbsent := !wrote && value == "" && seen == ""
	viewAgreesOrLags := seen == value || seenAt < last.revision
	alreadyWritten := last.revision > 0 && last.value == value && viewAgreesOrLags
	if alreadyAbsent || alreadyWritten {
		return true
	}
	op := clientv3.OpDelete(key)
	if value != "" {
		op = clientv3.OpPut(key, value, clientv3.WithLease(r.lease))
	}
	ctx, cancel := context.WithTimeout(r.roundEpoch.ctx, requestTimeout)
	defer cancel()
	// These keys are few and small. A machine needs them to report that its disk is full, and to drop versions.
	resp, err := r.etcd.Txn(space.Reserve(ctx)).If(conditions...).Then(op).Commit()
	r.recordWrite(err)
	r.writeFailed = err != nil
	switch {
	case err != nil:
		r.written[key] = lastWrite{}
		r.cfg.Log.Debug("report which files this machine has", "err", err)
	case resp.Succeeded:
		r.written[key] = lastWrite{value, resp.Header.Revision}
		return true
	}
	r.retry = true
	return false
}

// dropOrphan deletes the key "next" if this node wrote it for a put that has returned.
func (r *reconciler) dropOrphan(name string, pending record) {
	r.mu.Lock()
	orphan := pending.Node == r.cfg.ID() && !r.puts[pending.Put]
	r.mu.Unlock()
	if !orphan {
		return
	}
	ctx, cancel := context.WithTimeout(r.roundEpoch.ctx, requestTimeout)
	defer cancel()
	key := filekeys.PendingKey(name)
	if _, err := r.etcd.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", pending.revision)).Then(clientv3.OpDelete(key)).Commit(); err != nil {
		r.retry = true
	}
}

// dropUnused deletes this node's keys for names that have neither keys nor files.
func (r *reconciler) dropUnused(names map[string]keys) {
	for key := range r.written {
		if _, name, _ := filekeys.SplitInventoryKey(key); name != "" {
			if _, used := names[name]; !used && r.advertiseAndPrune(name, keys{}) {
				delete(r.written, key)
			}
		}
	}
}
