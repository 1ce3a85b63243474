package recipes

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/google/btree"

	"github.com/quorate/quorate/recipes/internal/line"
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
type Keys struct{ copy line.Reader[keysShown] }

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
	k.copy.Open = func() *line.Copy[keysShown] { return line.OpenView(c.engine, prefix, newKeysCopy) }
	last, _ := utf8.DecodeLastRuneInString(prefix)
	if prefix == "" || (unicode.IsLetter(last) || unicode.IsDigit(last)) && !strings.HasSuffix(strings.ToUpper(prefix), "%2F") {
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
func (k *Keys) Turn() uint64 { return k.copy.Look().Data.turn }

// Watch first yields all keys. After that, each turn yields the changes since the turn before, in
// key order. A turn without changes means that the Freshness has changed.
//
// All turns together make up the store as of the last Freshness.Revision, whatever happened to
// the connection and however slow the reader is. Deletions are reported too. Watch follows a state,
// not a log: if a key changes quickly, it may yield only the last value. If the cluster is
// recreated or restored, Watch yields the difference to the new keys.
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
