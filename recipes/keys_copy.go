package recipes

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/btree"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/line"
)

// recentKeys is how many changed keys a copy remembers. A reader who has missed more compares
// all keys.
const recentKeys = 1024

// An entry is one key of a copy.
type entry struct {
	key      string
	value    []byte
	revision int64
}

func (e entry) equal(o entry) bool { return e.revision == o.revision && bytes.Equal(e.value, o.value) }

// keysShown is a copy as readers see it.
type keysShown struct {
	of   *keysCopy
	tree *btree.BTreeG[entry]
	turn uint64    // tells it from all others
	upto int64     // how many changes are in it; see keysCopy.recent
	step *keysStep // from the state before; nil if not every change since then is known
}

// A keysStep is what changed from one state to the next. The first reader computes it for all
// readers. Each reader gets its own slice.
type keysStep struct {
	after uint64 // the turn of the state before
	once  sync.Once
	cs    []Change
}

// keysCopy keeps the keys under one prefix.
type keysCopy struct {
	turns *atomic.Uint64       // of the whole client
	tree  *btree.BTreeG[entry] // readers may have it: a change makes another one

	mu     sync.Mutex         // guards what follows, which readers look up
	count  int64              // of changes
	recent [recentKeys]string // the keys of the last ones; number n is at n % recentKeys
	since  int64              // changes up to here are not in recent

	shown keysShown // last; only Show uses it
}

var _ line.Contents[keysShown] = (*keysCopy)(nil)

func newKeysCopy(v *line.View) *line.Copy[keysShown] {
	return line.NewCopy(v, fmt.Sprintf("the keys under %q", v.Prefix), &keysCopy{turns: &v.Engine.Turns, tree: noKeys()})
}

// Replace takes all keys. It does not know the single changes. If the cluster has other data,
// readers get the difference, as after any gap.
func (c *keysCopy) Replace(kvs []*mvccpb.KeyValue, _ bool) { c.take(treeOf(kvs)) }

// Inherit shares the tree of an earlier copy. No event is applied to it before all keys are
// replaced.
func (c *keysCopy) Inherit(was keysShown) { c.take(was.tree) }

func (c *keysCopy) take(tree *btree.BTreeG[entry]) {
	c.tree = tree
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count++
	c.since = c.count
}

// Change takes the events since then.
func (c *keysCopy) Change(events []*clientv3.Event) time.Duration {
	c.tree = c.tree.Clone() // copies only what is written below
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range events {
		key := string(e.Kv.Key)
		if e.Type == mvccpb.Event_DELETE {
			c.tree.Delete(entry{key: key})
		} else {
			c.tree.ReplaceOrInsert(entry{key, e.Kv.Value, e.Kv.ModRevision})
		}
		c.recent[c.count%recentKeys] = key
		c.count++
	}
	return 0
}

// Show shows the present tree.
func (c *keysCopy) Show(s *line.Shown[keysShown]) {
	s.Data = keysShown{of: c, tree: c.tree, turn: c.turns.Add(1), upto: c.count}
	if c.shown.upto >= c.since && c.count-c.shown.upto <= recentKeys {
		s.Data.step = &keysStep{after: c.shown.turn}
	}
	c.shown = s.Data
}

func treeOf(kvs []*mvccpb.KeyValue) *btree.BTreeG[entry] {
	t := noKeys()
	for _, kv := range kvs {
		t.ReplaceOrInsert(entry{string(kv.Key), kv.Value, kv.ModRevision})
	}
	return t
}

// since returns the changes that a reader needs who last saw the state was, in key order.
func (now keysShown) since(was keysShown) []Change {
	if s := now.step; s != nil && s.after == was.turn {
		s.once.Do(func() { s.cs = now.compare(was) })
		return slices.Clone(s.cs)
	}
	return now.compare(was)
}

func (now keysShown) compare(was keysShown) (cs []Change) {
	for _, key := range now.changed(was) {
		old, known := was.tree.Get(entry{key: key})
		e, is := now.tree.Get(entry{key: key})
		if known != is || !old.equal(e) {
			cs = append(cs, Change{Key: key, Value: e.value, Gone: !is, Revision: e.revision})
		}
	}
	return cs
}

// changed returns the keys that may differ between the two, each once and in order.
func (now keysShown) changed(was keysShown) []string {
	if was.tree == now.tree {
		return nil
	}
	if c := now.of; c != nil && was.of == c {
		c.mu.Lock()
		defer c.mu.Unlock()
		if was.upto >= c.since && c.count-was.upto <= recentKeys {
			keys := make([]string, 0, now.upto-was.upto)
			for n := was.upto; n < now.upto; n++ {
				keys = append(keys, c.recent[n%recentKeys])
			}
			slices.Sort(keys)
			return slices.Compact(keys)
		}
	}
	return differing(was.tree, now.tree)
}

// differing compares all keys.
func differing(was, now *btree.BTreeG[entry]) (keys []string) {
	now.Ascend(func(e entry) bool {
		if old, known := was.Get(e); !known || !old.equal(e) {
			keys = append(keys, e.key)
		}
		return true
	})
	come := len(keys)
	was.Ascend(func(e entry) bool {
		if !now.Has(e) {
			keys = append(keys, e.key)
		}
		return true
	})
	if come < len(keys) {
		slices.SortFunc(keys, strings.Compare)
	}
	return keys
}
