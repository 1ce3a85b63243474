package files

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// A view is a decoded copy of the keys for files. Keeper.mu guards it.
type view struct {
	names    map[string]keys
	machines map[string]filekeys.Machine // by node
	has      map[string]map[string]has   // by name, then by node
	own      map[string]string           // the values of this node's keys, by key

	// The revisions up to which the two prefixes are known; 0 while the copy is stale.
	filesAt, hasAt int64
}

// keys holds the keys "now" and "next" of one name.
type keys struct{ now, next record }

// named reports whether one of the keys names a version.
func (ks keys) named() bool { return ks.now.Sum != "" || ks.next.Sum != "" }

// A record is the decoded value of a key "now" or "next". If the value is unreadable, only revision is set.
type record struct {
	filekeys.Record
	revision int64 // 0 if there is no key
}

type has struct {
	filekeys.Has
	revision int64
}

// A version identifies the files of a name at one point in time, by their sum.
type version struct{ name, sum string }

func newView() view {
	return view{names: map[string]keys{}, machines: map[string]filekeys.Machine{}, has: map[string]map[string]has{}, own: map[string]string{}}
}

func (v *view) fresh() bool { return v.filesAt > 0 && v.hasAt > 0 }

// follow keeps one prefix of the view up to date.
func (k *Keeper) follow(prefix string, at *int64, take func(self string, c recipes.Change)) {
	for changes, fresh := range k.Recipes.Keys(prefix).Watch(k.life) {
		k.busy.own.Add(int64(len(changes)))
		k.mu.Lock()
		for _, c := range changes {
			take(k.cfg.ID(), c)
			if node, _, ok := filekeys.SplitHas(c.Key); ok && !c.Gone {
				delete(k.takeNone, node)
			}
		}
		*at = fresh.Revision
		if !fresh.StaleSince.IsZero() {
			*at = 0
		}
		k.news.Broadcast()
		k.mu.Unlock()
		k.poke()
	}
}

func (v *view) takeFiles(_ string, c recipes.Change) {
	name, which, ok := filekeys.SplitFiles(c.Key)
	if !ok {
		return
	}
	r := record{revision: c.Revision}
	r.Record, _ = filekeys.ReadRecord(c.Value)
	both := v.names[name]
	if which == "now" {
		both.now = r
	} else {
		both.next = r
	}
	v.names[name] = both
	if both.now.revision == 0 && both.next.revision == 0 {
		delete(v.names, name)
	}
}

func (v *view) takeHas(self string, c recipes.Change) {
	node, name, ok := filekeys.SplitHas(c.Key)
	if !ok {
		return
	}
	if node == self {
		v.own[c.Key] = string(c.Value)
		if c.Gone {
			delete(v.own, c.Key)
		}
	}
	if name == "" {
		if v.machines[node], ok = filekeys.ReadMachine(c.Value); !ok {
			delete(v.machines, node)
		}
		return
	}
	if h, ok := filekeys.ReadHas(c.Value); ok {
		if v.has[name] == nil {
			v.has[name] = map[string]has{}
		}
		v.has[name][node] = has{h, c.Revision}
	} else if delete(v.has[name], node); len(v.has[name]) == 0 {
		delete(v.has, name)
	}
}

// source reports whether another machine has the complete version, and serves it.
func (v *view) source(self string, of version) bool {
	for node, h := range v.has[of.name] {
		if node != self && h.Whole(of.sum) && v.machines[node].RPC != "" {
			return true
		}
	}
	return false
}

// others returns the machines from which a version can be fetched.
func (k *Keeper) others(of version, try int) store.Sources {
	return store.Sources{Self: k.cfg.ID(), Attempt: uint64(try), Transport: k.web, Peers: func() (peers []store.Peer) {
		var addrs map[string]string
		if k.app != "" {
			addrs = k.Nodes()
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		source := k.view.source(k.cfg.ID(), of)
		for node, m := range k.view.machines {
			h := k.view.has[of.name][node]
			if k.app != "" {
				m.RPC = addrs[node]
			}
			// Leave out a machine whose fetch failed, since it would not fetch its share. But keep it if
			// no machine has the whole version: it may have the last copy of some parts.
			if _, failed := h.Wrong[of.sum]; node != k.cfg.ID() && m.RPC != "" && !(failed && source) {
				peers = append(peers, store.Peer{ID: node, Addr: m.RPC, Complete: h.Whole(of.sum)})
			}
		}
		return peers
	}}
}

const (
	busyWindow = 500 * time.Millisecond
	busyWrites = 5 // per busyWindow, to count as busy; even an idle cluster has a few writes
)

// busy detects whether others write to the store. If this machine has a member, those writes wait for
// its disk, so a transfer of files would slow them down.
type busy struct {
	revision func() (int64, bool)
	own      atomic.Int64 // writes to the keys for files, which do not count

	mu    sync.Mutex
	since time.Time
	seen  int64 // how many writes others had made at the time in the field since
	until time.Time
}

func (b *busy) now() bool {
	if b.revision == nil {
		return false
	}
	revision, member := b.revision()
	if !member {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now, writes := time.Now(), revision-b.own.Load()
	age := now.Sub(b.since)
	if age < 2*busyWindow && writes-b.seen > busyWrites {
		b.until, age = now.Add(busyWindow), busyWindow
	}
	if age >= busyWindow {
		b.since, b.seen = now, writes
	}
	return now.Before(b.until)
}
