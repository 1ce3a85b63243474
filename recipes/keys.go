package recipes

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/google/btree"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// Keys is this process's copy of all keys under one prefix. They are ordinary keys of etcd,
// which anybody may have written. Reads use only the copy: they take no lock and ask nobody.
// One watch keeps it up to date for the whole process. Make as many handles as you like. A copy
// that nobody reads for a minute or two is closed, and the next read opens it again.
//
// Errors never change the keys. While the cluster does not answer, the last known ones stay,
// marked as stale. The first read waits for the cluster for up to a second. After that it gets
// what is on the disk of the member that was asked, also marked as stale.
//
// The copy is in memory: it is meant for up to 100,000 keys and 64 MiB.
type Keys struct{ copy session.Reader[keysShown] }

// A Change says how a key has changed since [Keys.Watch] last yielded.
type Change struct {
	Key      string
	Value    []byte // shared: do not change it
	Gone     bool   // the key was deleted, or its lease ended
	Revision int64  // that wrote the value, for a transaction's condition; 0 if Gone
}

// Keys returns the copy of all keys that begin with prefix. The prefix must end in a separator,
// such as / or %2F: "/app" would also match "/apple". A prefix without a separator is reported by
// Freshness.Err, which wraps ErrOption.
func (c *Client) Keys(prefix string) *Keys {
	k := &Keys{}
	k.copy.None.tree = noKeys()
	k.copy.Open = func() *session.Copy[keysShown] { return session.OpenView(c.engine, prefix, newKeysCopy) }
	last, _ := utf8.DecodeLastRuneInString(prefix)
	if prefix == "" || ((unicode.IsLetter(last) || unicode.IsDigit(last)) && !strings.HasSuffix(strings.ToUpper(prefix), "%2F")) {
		k.copy.Err = optionError(fmt.Sprintf("the prefix %q", prefix), "it does not end in a separator, so it would include other names that begin with the same text", fmt.Sprintf("write %q", prefix+"/"))
	}
	return k
}

// Get returns the value of a key and the revision that wrote it. Give the full key, including the
// prefix. Get returns nil and 0 if there is no such key under the prefix. Do not change the value.
func (k *Keys) Get(key string) (value []byte, revision int64) {
	e, _ := k.copy.Look().Data.tree.Get(entry{key: key})
	return e.value, e.revision
}

// All yields all keys with their values, in order, as they were at one revision. Do not change
// the values.
func (k *Keys) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		k.copy.Look().Data.tree.Ascend(func(e entry) bool { return yield(e.key, e.value) })
	}
}

// Fresh says how current the copy is.
func (k *Keys) Fresh() Freshness { return Freshness(k.copy.Look().Fresh) }

// Turn returns a number that changes whenever the copy shows something new, keys or their
// Freshness. It takes a few nanoseconds. If you cache decoded values, compare Turn to know whether
// to decode again.
func (k *Keys) Turn() uint64 { return k.copy.Look().Data.epoch }

// Watch first yields all keys. After that, each iteration yields the changes since the previous one, in key order. An
// iteration without changes means that the Freshness has changed.
//
// All iterations together make up the store as of the last Freshness.Revision, whatever happened to the connection and
// however slow the reader is. Deletions are reported too. Watch follows a state, not a log: if a key changes quickly,
// it may yield only the last value. If the cluster is recreated or restored, Watch yields the difference to the new
// keys.
//
// It ends with ctx, or when the client is closed; then the last Freshness has ErrClosed.
func (k *Keys) Watch(ctx context.Context) iter.Seq2[[]Change, Freshness] {
	return func(yield func([]Change, Freshness) bool) {
		was := keysShown{tree: noKeys()}
		for now := range k.copy.Watch(ctx) {
			if !yield(now.Data.since(was), Freshness(now.Fresh)) {
				return
			}
			was = now.Data
		}
	}
}

func noKeys() *btree.BTreeG[entry] {
	return btree.NewG(32, func(a, b entry) bool { return a.key < b.key })
}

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
	of    *keysCopy
	tree  *btree.BTreeG[entry]
	epoch uint64    // distinguishes this state from all others
	upto  int64     // how many changes are in it; see keysCopy.recent
	step  *keysStep // from the state before; nil if not every change since then is known
}

// A keysStep is what changed from one state to the next. The first reader computes it for all
// readers. Each reader gets its own slice.
type keysStep struct {
	after uint64 // the epoch of the state before
	once  sync.Once
	cs    []Change
}

// keysCopy keeps the keys under one prefix.
type keysCopy struct {
	epochs *atomic.Uint64       // the counter of the whole client
	tree   *btree.BTreeG[entry] // readers may have it: a change makes another one

	mu     sync.Mutex         // guards what follows, which readers look up
	count  int64              // how many changes there were
	recent [recentKeys]string // the keys of the last ones; number n is at n % recentKeys
	since  int64              // changes up to here are not in recent

	shown keysShown // last; only Show uses it
}

var _ session.Contents[keysShown] = (*keysCopy)(nil)

func newKeysCopy(v *session.View) *session.Copy[keysShown] {
	return session.NewCopy(v, fmt.Sprintf("the keys under %q", v.Prefix), &keysCopy{epochs: &v.Engine.Epochs, tree: noKeys()})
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

// Change applies new events.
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
func (c *keysCopy) Show(s *session.Shown[keysShown]) {
	s.Data = keysShown{of: c, tree: c.tree, epoch: c.epochs.Add(1), upto: c.count}
	if c.shown.upto >= c.since && c.count-c.shown.upto <= recentKeys {
		s.Data.step = &keysStep{after: c.shown.epoch}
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

// since returns the changes since the state was, in key order.
func (now keysShown) since(was keysShown) []Change {
	if s := now.step; s != nil && s.after == was.epoch {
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
