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
	"github.com/quorate/quorate/node/internal/files/store"
)

const (
	lookEvery   = 10 * time.Second // interval of the check for locks that readers released, and for removed files
	lookAgain   = time.Second      // delay of the next round after a failure
	retryMost   = 30 * time.Second
	mostFetches = 8 // at a time
	longestWhy  = 300
)

// An attempt is this machine's effort to get one version.
type attempt struct {
	cancel context.CancelFunc // nil while no fetch runs
	put    string             // the ID (Record.Put) of the put for which the last fetch began
	tries  int
	source bool // another machine had the whole version when the last fetch began

	err       error // the error of the last try
	why       string
	since     time.Time // the time of the first failure
	notBefore time.Time
}

// A round is one pass over all names. Only the loop runs rounds, so links and keys change one at a time.
type round struct {
	*Keeper
	lease   clientv3.LeaseID
	during  *tenure
	written map[string]written // the last write of each key under this lease
	verify  bool
	again   bool // something has failed, or is to be tried later
	silent  bool // the last write has failed
}

// written is the last write of one of this node's keys.
type written struct {
	value    string // "" for a deletion
	revision int64  // 0 if it is not known whether it took effect
}

func (k *Keeper) loop() {
	r := round{Keeper: k, written: map[string]written{}}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		var soon <-chan time.Time
		if r.again {
			soon = time.After(lookAgain)
		}
		r.verify, r.again = false, false
		select {
		case <-k.life.Done():
			return
		case <-k.due:
		case <-soon:
		case <-tick.C:
			r.verify = true
		}
		r.look()
	}
}

func (r *round) look() {
	var err error
	if r.during, err = r.useDisk(); err != nil {
		return
	}
	defer r.during.work.Done()
	onDisk := r.store.Names()
	r.mu.Lock()
	fresh := r.view.fresh()
	names := maps.Clone(r.view.names)
	at := r.view.filesAt
	r.mu.Unlock()
	if !fresh {
		return // an outdated copy of the keys could lead back to an older version
	}
	if !r.confirm(r.during.ctx, names) {
		r.again = true
		return
	}
	defer r.takeStock(names, at)
	if lease := clientv3.LeaseID(r.Keeper.lease.Load()); lease != r.lease {
		r.lease, r.written = lease, map[string]written{}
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
		r.link(name, ks.now)
		for _, v := range []record{ks.now, ks.next} {
			if of := (version{name, v.Sum}); v.Sum != "" && !wanted[of] {
				put := v.Put
				if ks.next.Sum == v.Sum {
					put = ks.next.Put
				}
				wanted[of] = r.want(of, put, v.Sum == ks.now.Sum)
			}
		}
	}
	r.endAttempts(wanted)
	if r.verify { // a container may have mounted the directory of a removed name, but an application must not leave any number of them
		r.store.PruneEmpty(func(name string) bool { return names[name].now.Sum != "" || (r.app == "" && names[name].now.Deleted) })
	}
	if len(names) == 0 {
		return
	}
	// A machine that cannot write its keys still deletes them, and so frees the space of removed names.
	writes := !r.serves() || r.write(filekeys.MachineKey(r.cfg.ID()), filekeys.Encode(filekeys.Machine{V: filekeys.Format, Name: r.cfg.Name, RPC: r.RPC()}))
	for name, ks := range names {
		if !writes && ks.named() {
			continue
		}
		r.dropOrphan(name, ks.next)
		if r.tell(name, ks) {
			continue
		}
		if writes = false; !ks.named() && r.silent { // even a delete has failed, so the next one would too
			return
		}
	}
	r.dropUnused(names)
}

// link points this machine's link at the version in the key "now". If that key is missing or unreadable,
// the link stays: the store may have been emptied.
func (r *round) link(name string, now record) {
	current := r.store.Current(name)
	var err error
	switch {
	case now.Deleted && current.Sum != "":
		if err = r.store.Unlink(name); err == nil {
			r.cfg.Event(name, fmt.Sprintf("the files %s were removed by version %d", name, now.Number))
		}
	case now.Sum != "" && (current.Sum != now.Sum || current.Number != now.Number) && r.store.IsComplete(name, now.Sum):
		if err = r.store.Switch(name, now.Record); err == nil {
			r.cfg.Event(name, fmt.Sprintf("this machine has version %d of the files %s", now.Number, name))
		}
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.stuck, name)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.stuck, name)
	} else if r.again = true; r.stuck[name] == nil {
		r.stuck[name] = fmt.Errorf("its link cannot be changed: %w", err)
	}
	r.news.Broadcast()
}

// want begins to fetch a version if that is due. It reports whether the version is missing and wanted.
func (r *round) want(of version, put string, counts bool) bool {
	if r.store.IsComplete(of.name, of.sum) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cfg.Client && (r.follows[of.name] == 0 || !counts) {
		return false
	}
	a, source := r.attempts[of], r.view.source(r.cfg.ID(), of)
	if a == nil {
		a = &attempt{}
		r.attempts[of] = a
	}
	running := 0
	for _, other := range r.attempts {
		if other.cancel != nil {
			running++
		}
	}
	switch {
	case a.cancel != nil, running == mostFetches, !source && !counts: // fetch "next" only once a source has it
	case a.put == put && (a.source || !source) && time.Now().Before(a.notBefore):
		r.again = true
	default:
		if a.put != put {
			*a = attempt{put: put}
		}
		var ctx context.Context
		ctx, a.cancel = context.WithCancel(r.during.ctx)
		a.source = source
		k := r.Keeper
		try := a.tries
		t := r.during
		t.work.Add(1)
		r.work.Go(func() {
			defer t.work.Done()
			k.fetch(ctx, of, a, try)
		})
	}
	if !source && counts && a.since.IsZero() {
		a.since = time.Now()
	}
	return true
}

func (k *Keeper) fetch(ctx context.Context, of version, a *attempt, try int) {
	err := k.store.Fetch(ctx, of.name, of.sum, k.others(of, try))
	ended := ctx.Err() != nil
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.poke()
	k.news.Broadcast()
	a.cancel()
	a.cancel = nil
	if err == nil || ended {
		delete(k.attempts, of)
		return
	}
	if a.err == nil || errors.Is(a.err, store.ErrNoSource) != errors.Is(err, store.ErrNoSource) {
		a.why = whyOf(err) // keep the reason stable, since each change costs a write to the store
		k.cfg.Log.Info("files cannot be fetched", "name", of.name, "err", err)
	}
	if a.since.IsZero() {
		a.since = time.Now()
	}
	a.err, a.notBefore = err, time.Now().Add(min(lookAgain<<min(a.tries, 5), retryMost))
	a.tries++
}

// whyOf returns the text of an error without its advice, for other machines to show.
func whyOf(err error) string {
	why := err.Error()
	if p := (*problem.Error)(nil); errors.As(err, &p) {
		why = p.What + ": " + p.Why
	}
	if r := []rune(why); len(r) > longestWhy {
		why = string(r[:longestWhy]) + "…"
	}
	return why
}

// endAttempts ends the fetches of versions that no key names any more.
func (r *round) endAttempts(wanted map[version]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for of, a := range r.attempts {
		switch {
		case wanted[of]:
		case a.cancel != nil:
			a.cancel()
		default:
			delete(r.attempts, of)
		}
	}
}

// tell publishes which versions of name this machine has, and then removes the versions that it no
// longer offers. It returns false if the write to the store did not succeed.
func (r *round) tell(name string, ks keys) bool {
	now := time.Now()
	if ks.now.Deleted { // keep no leftovers for a retry
		now = now.Add(store.LeftoverTTL)
	}
	whole, drop := r.store.PlanGC(name, []string{ks.now.Sum, ks.next.Sum}, now)
	if r.serves() {
		value := ""
		if ks.named() {
			value = filekeys.Encode(r.has(name, whole, ks))
		}
		var unchanged []clientv3.Cmp
		if len(drop) > 0 || value == "" { // otherwise a put could rely on a version that is being removed here
			unchanged = []clientv3.Cmp{
				clientv3.Compare(clientv3.ModRevision(filekeys.Now(name)), "=", ks.now.revision),
				clientv3.Compare(clientv3.ModRevision(filekeys.Next(name)), "=", ks.next.revision),
			}
		}
		if !r.write(filekeys.HasKey(r.cfg.ID(), name), value, unchanged...) {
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

func (r *round) has(name string, whole []string, ks keys) filekeys.Has {
	current := r.store.Current(name)
	h := filekeys.Has{V: filekeys.Format, Sums: whole, Current: current.Sum, Number: current.Number, Wrong: map[string]filekeys.Wrong{}}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, sum := range []string{ks.now.Sum, ks.next.Sum} {
		// One refused connection is no reason to tell a put that this machine cannot take part.
		if a := r.attempts[version{name, sum}]; a != nil && a.failed() && !slices.Contains(whole, sum) {
			h.Wrong[sum] = filekeys.Wrong{Why: a.why, Put: a.put}
		}
	}
	if err := r.stuck[name]; err != nil && ks.now.Sum != "" {
		h.Wrong[ks.now.Sum] = filekeys.Wrong{Why: whyOf(err)}
	}
	return h
}

// reachTimeout is how long a machine tries to reach others before it reports that the fetch has failed.
const reachTimeout = 10 * time.Second

func (a *attempt) failed() bool {
	return a.err != nil && (!errors.Is(a.err, store.ErrNoSource) || time.Since(a.since) > reachTimeout)
}

// write sets one of this node's keys to value, unless the key has that value already. The value ""
// deletes the key. write reports whether the key has the value now.
func (r *round) write(key, value string, conditions ...clientv3.Cmp) bool {
	if r.lease == 0 && value != "" {
		return false
	}
	r.mu.Lock()
	seen, seenAt := r.view.own[key], r.view.hasAt
	r.mu.Unlock()
	last, wrote := r.written[key]
	if (!wrote && value == "" && seen == "") || (last.revision > 0 && last.value == value && (seen == value || seenAt < last.revision)) {
		return true
	}
	op := clientv3.OpDelete(key)
	if value != "" {
		op = clientv3.OpPut(key, value, clientv3.WithLease(r.lease))
	}
	ctx, cancel := context.WithTimeout(r.during.ctx, tryTimeout)
	defer cancel()
	// These keys are few and small. A machine whose disk is full needs them to say so, and to drop versions.
	resp, err := r.etcd.Txn(space.Reserve(ctx)).If(conditions...).Then(op).Commit()
	r.noteWrite(err)
	switch r.silent = err != nil; {
	case err != nil:
		r.written[key] = written{}
		r.cfg.Log.Debug("report which files this machine has", "err", err)
	case resp.Succeeded:
		r.written[key] = written{value, resp.Header.Revision}
		return true
	}
	r.again = true
	return false
}

// dropOrphan deletes the key "next" if this node wrote it for a put that has ended.
func (r *round) dropOrphan(name string, next record) {
	r.mu.Lock()
	orphan := next.Node == r.cfg.ID() && !r.puts[next.Put]
	r.mu.Unlock()
	if !orphan {
		return
	}
	ctx, cancel := context.WithTimeout(r.during.ctx, tryTimeout)
	defer cancel()
	key := filekeys.Next(name)
	if _, err := r.etcd.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", next.revision)).Then(clientv3.OpDelete(key)).Commit(); err != nil {
		r.again = true
	}
}

// dropUnused deletes this node's keys for names that have neither keys nor files.
func (r *round) dropUnused(names map[string]keys) {
	for key := range r.written {
		if _, name, _ := filekeys.SplitHas(key); name != "" {
			if _, used := names[name]; !used && r.tell(name, keys{}) {
				delete(r.written, key)
			}
		}
	}
}
