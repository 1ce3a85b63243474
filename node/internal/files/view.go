package files

import (
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// A view caches the decoded keys for files. Replicator.mu guards it.
type view struct {
	names    map[string]keys
	machines map[string]filekeys.Machine     // by node
	has      map[string]map[string]hasRecord // by name, then by node
	own      map[string]string               // the values of this node's keys, by key

	// The revisions up to which the two prefixes are known; 0 while the cache is stale.
	filesRev, hasRev int64
}

// keys holds the keys "now" and "next" of one name.
type keys struct{ now, next record }

func (ks keys) hasVersion() bool { return ks.now.Sum != "" || ks.next.Sum != "" }

// A record is the decoded value of a key "now" or "next". If the value is unreadable, only revision is set.
type record struct {
	filekeys.Record
	revision int64 // 0 if there is no key
}

type hasRecord struct {
	filekeys.Inventory
	revision int64
}

// A version identifies the contents of a named directory by their checksum.
type version struct{ name, sum string }

func newView() view {
	return view{names: map[string]keys{}, machines: map[string]filekeys.Machine{}, has: map[string]map[string]hasRecord{}, own: map[string]string{}}
}

func (v *view) isFresh() bool { return v.filesRev > 0 && v.hasRev > 0 }

// watchPrefix keeps one prefix of the view up to date.
func (rep *Replicator) watchPrefix(prefix string, rev *int64, apply func(self string, c recipes.Change)) {
	for changes, fresh := range rep.Recipes.Keys(prefix).Watch(rep.ctx) {
		rep.load.own.Add(int64(len(changes)))
		rep.mu.Lock()
		for _, c := range changes {
			apply(rep.cfg.ID(), c)
			if node, _, ok := filekeys.SplitInventoryKey(c.Key); ok && !c.Gone {
				delete(rep.nonStoring, node)
			}
		}
		*rev = fresh.Revision
		if !fresh.StaleSince.IsZero() {
			*rev = 0
		}
		rep.notifier.Broadcast()
		rep.mu.Unlock()
		rep.wake()
	}
}

func (v *view) applyFiles(_ string, c recipes.Change) {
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

func (v *view) applyHas(self string, c recipes.Change) {
	node, name, ok := filekeys.SplitInventoryKey(c.Key)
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
	if h, ok := filekeys.ReadInventory(c.Value); ok {
		if v.has[name] == nil {
			v.has[name] = map[string]hasRecord{}
		}
		v.has[name][node] = hasRecord{h, c.Revision}
		return
	}
	delete(v.has[name], node)
	if len(v.has[name]) == 0 {
		delete(v.has, name)
	}
}

// hasSource reports whether another machine has the complete version, and serves it.
func (v *view) hasSource(self string, ver version) bool {
	for node, h := range v.has[ver.name] {
		if node != self && h.HasVersion(ver.sum) && v.machines[node].RPC != "" {
			return true
		}
	}
	return false
}

// sources returns the machines from which a version can be fetched.
func (rep *Replicator) sources(ver version, try int) store.Sources {
	return store.Sources{Self: rep.cfg.ID(), Attempt: uint64(try), Transport: rep.transport, Peers: func() (peers []store.Peer) {
		var addrs map[string]string
		if rep.app != "" {
			addrs = rep.Nodes()
		}
		rep.mu.Lock()
		defer rep.mu.Unlock()
		source := rep.view.hasSource(rep.cfg.ID(), ver)
		for node, m := range rep.view.machines {
			h := rep.view.has[ver.name][node]
			if rep.app != "" {
				m.RPC = addrs[node]
			}
			// Leave out a machine whose fetch failed, since it would not fetch its share. But keep it if
			// no machine has the complete version: it may be the last to have some parts.
			if _, failed := h.Errors[ver.sum]; node != rep.cfg.ID() && m.RPC != "" && !(failed && source) {
				peers = append(peers, store.Peer{ID: node, Addr: m.RPC, Complete: h.HasVersion(ver.sum)})
			}
		}
		return peers
	}}
}
