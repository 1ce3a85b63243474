package recipes

import (
	"bytes"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/tableform"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A tableCache keeps the rows of a table for all its handles, whatever their types. Unlike the cache of Keys, it can
// wait for a revision.
type tableCache struct {
	keys   keysCache
	prefix string

	mu      sync.RWMutex
	latest  *keyTree       // the state to which found belongs; nil while that changes
	found   map[string]any // the *decodedRow of each row that View.Get has read, by its key without the prefix
	indexes map[any]any    // the *indexState of each *Index
}

// A tableSnapshot is an immutable state of a tableCache.
type tableSnapshot struct {
	keysSnapshot
	table      *tableCache
	oldIndexes *sync.Map // an *indexTree for each *indexState that had passed this state when it was queried
}

func newTableCache(v *session.View) *session.Cache[tableSnapshot] {
	v.TrackProgress()
	return session.NewCache(v, fmt.Sprintf("table %q", tableform.TableOf(v.Prefix)), &tableCache{
		keys: keysCache{epochs: &v.Engine.Epochs, tree: newKeyTree()}, prefix: v.Prefix, found: map[string]any{}, indexes: map[any]any{},
	})
}

// Replace replaces all rows.
func (c *tableCache) Replace(kvs []*mvccpb.KeyValue, anew bool) {
	c.keys.Replace(kvs, anew)
	c.forgetFound()
}

// Inherit shares the rows of an earlier cache.
func (c *tableCache) Inherit(prev tableSnapshot) {
	c.keys.Inherit(prev.keysSnapshot)
	c.forgetFound()
}

func (c *tableCache) forgetFound() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest, c.found = nil, map[string]any{}
}

// Apply applies new events.
func (c *tableCache) Apply(events []*clientv3.Event) time.Duration {
	c.keys.Apply(events)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = nil
	for _, e := range events {
		delete(c.found, string(e.Kv.Key[len(c.prefix):]))
	}
	return 0
}

// Publish publishes the current rows.
func (c *tableCache) Publish(s *session.State[tableSnapshot]) {
	s.Data = tableSnapshot{keysSnapshot: c.keys.snapshot(), table: c, oldIndexes: new(sync.Map)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latest = s.Data.tree
}

// A decodedRow is one version of a row. It never changes, and callers get only copies of its value.
type decodedRow[T any] struct {
	key    string // without the table's prefix
	record *keyRecord
	value  T // zero if T cannot be copied
}

// A decoding is an element of a record's list, which has a *decodedRow for each type that has read it.
type decoding struct {
	row  any
	next *decoding
}

// findRow returns a row, and assigns its value; or nil if it does not exist. In the latest state, a repeated read avoids
// the tree.
func (t *Table[T]) findRow(s *tableSnapshot, key string, value *T) (*decodedRow[T], error) {
	c := s.table
	c.mu.RLock()
	found, isLatest := c.found[key], c.latest == s.tree
	if row, ok := found.(*decodedRow[T]); ok && isLatest {
		*value = row.value // before the unlock, so the processor fetches the key and the row at once
		c.mu.RUnlock()
		return row, nil
	}
	c.mu.RUnlock()
	e, exists := s.tree.Get(keyEntry{key: t.prefix + key})
	if !exists {
		return nil, nil
	}
	row, err := t.decodeOnce(e)
	if err != nil {
		return nil, err
	}
	if *value = row.value; found == nil && isLatest {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.latest == s.tree {
			c.found[row.key] = row
		}
	}
	return row, nil
}

// decodeOnce decodes an entry, unless that has succeeded before.
func (t *Table[T]) decodeOnce(e keyEntry) (*decodedRow[T], error) {
	first := e.decodings.Load()
	for d := first; d != nil; d = d.next {
		if row, ok := d.row.(*decodedRow[T]); ok {
			return row, nil
		}
	}
	row := &decodedRow[T]{key: e.key[len(t.prefix):], record: e.keyRecord}
	if err := decodeCached(e.key, e.value, &row.value); err != nil {
		return nil, err
	}
	if !t.copier.CanCopy() {
		row.value = *new(T)
	}
	e.decodings.CompareAndSwap(first, &decoding{row, first}) // a reader that loses the race keeps its own
	return row, nil
}

// decodeCached decodes bytes that belong to the cache. An UnmarshalJSON may keep its argument, or change it.
func decodeCached[T any](key string, stored []byte, into *T) error {
	return decodeRow(key, bytes.Clone(stored), into)
}

// copyValue returns a value that shares nothing with row that can change.
func (t *Table[T]) copyValue(row *decodedRow[T]) (T, error) {
	if t.copier.IsFlat() {
		return row.value, nil
	}
	value := row.value
	err := t.unshare(row, &value)
	return value, err
}

// unshare turns an assignment of row.value into a copy.
func (t *Table[T]) unshare(row *decodedRow[T], value *T) error {
	if !t.copier.CanCopy() {
		return decodeCached(t.prefix+row.key, row.record.value, value)
	}
	t.copier.Unshare(value)
	return nil
}

// readEntry returns a copy of an entry's value.
func (t *Table[T]) readEntry(e keyEntry) (*T, error) {
	row, err := t.decodeOnce(e)
	if err != nil {
		return nil, err
	}
	value, err := t.copyValue(row)
	if err != nil {
		return nil, err
	}
	return &value, nil
}
