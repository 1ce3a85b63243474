package files

import (
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// A view caches the decoded keys of package filekeys. Replicator.mu guards it.
type view struct {
	names       map[string]keys                       // each name that has a key "now" or "next"
	machines    map[string]filekeys.Machine           // the nodes that store files, by node
	inventories map[string]map[string]inventoryRecord // the keys "has": by name, then by node
	ownValues   map[string]string                     // the undecoded values of this node's keys "has", by key

	// The revisions up to which FilesPrefix and InventoryPrefix are known; 0 while that cache is stale.
	filesRev, inventoryRev int64
}

// keys holds the two version keys of one name.
type keys struct {
	current record // the key "now": the version that programs see
	pending record // the key "next": the version whose put is in progress
}

func (ks keys) hasVersion() bool { return ks.current.Sum != "" || ks.pending.Sum != "" }

// A record is the decoded value of a key "now" or "next". If the value is unreadable, only revision is set.
type record struct {
	filekeys.Record
	revision int64 // 0 if there is no key
}

// An inventoryRecord lists the versions of one name that are on one machine's disk.
type inventoryRecord struct {
	filekeys.Inventory
	revision int64
}

// A version identifies the contents of a named directory by their checksum.
type version struct{ name, sum string }

func newView() view {
	return view{
		names: map[string]keys{}, machines: map[string]filekeys.Machine{},
		inventories: map[string]map[string]inventoryRecord{}, ownValues: map[string]string{},
	}
}

func (v *view) isFresh() bool { return v.filesRev > 0 && v.inventoryRev > 0 }

// watchPrefix keeps one prefix of the view up to date. It calls apply and setRevision under rep.mu.
func (rep *Replicator) watchPrefix(prefix string, apply func(recipes.Change), setRevision func(int64)) {
	for changes, fresh := range rep.Recipes.Keys(prefix).Watch(rep.ctx) {
		rep.load.own.Add(int64(len(changes)))
		if !fresh.StaleSince.IsZero() {
			fresh.Revision = 0
		}
		rep.mu.Lock()
		for _, c := range changes {
			apply(c)
		}
		setRevision(fresh.Revision)
		rep.notifier.Broadcast()
		rep.mu.Unlock()
		rep.wake()
	}
}

func (v *view) setFilesRev(revision int64)     { v.filesRev = revision }
func (v *view) setInventoryRev(revision int64) { v.inventoryRev = revision }

func (v *view) applyVersion(c recipes.Change) {
	name, which, ok := filekeys.SplitFiles(c.Key)
	if !ok {
		return
	}
	r := record{revision: c.Revision}
	r.Record, _ = filekeys.ReadRecord(c.Value)
	both := v.names[name]
	if which == "now" {
		both.current = r
	} else {
		both.pending = r
	}
	v.names[name] = both
	if both.current.revision == 0 && both.pending.revision == 0 {
		delete(v.names, name)
	}
}

func (rep *Replicator) applyInventory(c recipes.Change) {
	node, name, ok := filekeys.SplitInventoryKey(c.Key)
	if !ok {
		return
	}
	if !c.Gone {
		delete(rep.nonStoring, node)
	}
	v := &rep.view
	if node == rep.cfg.ID() {
		v.ownValues[c.Key] = string(c.Value)
		if c.Gone {
			delete(v.ownValues, c.Key)
		}
	}
	if name == "" {
		if v.machines[node], ok = filekeys.ReadMachine(c.Value); !ok {
			delete(v.machines, node)
		}
		return
	}
	if h, ok := filekeys.ReadInventory(c.Value); ok {
		if v.inventories[name] == nil {
			v.inventories[name] = map[string]inventoryRecord{}
		}
		v.inventories[name][node] = inventoryRecord{h, c.Revision}
		return
	}
	delete(v.inventories[name], node)
	if len(v.inventories[name]) == 0 {
		delete(v.inventories, name)
	}
}

// hasSource reports whether another machine has the complete version, and serves it.
func (v *view) hasSource(self string, ver version) bool {
	for node, h := range v.inventories[ver.name] {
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
			h := rep.view.inventories[ver.name][node]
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
