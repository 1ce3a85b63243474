package backlog

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"k8s.io/utils/third_party/forked/golang/btree"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A Cut divides the items of a condition queue. Items up to the cut are let through; younger ones wait for the next
// opening. It is a position in the order of commits, (revision, ID), since all items of one transaction have one
// revision.
type Cut struct {
	cutValue
	Mod   int64 // revision of its key; 0 if the queue was never opened
	Newer bool  // a newer build wrote it; leave it alone

	Waiting    *btree.BTree[*Item] // items that are held back, oldest first
	named      map[string]int      // how many of them have each ItemOptions.ID
	OpeningRev int64               // the Mod on which an opening is in flight, or -1
}

// cutValue is the JSON in the cut's key.
type cutValue struct {
	Version    int    `json:"v"`
	Generation int    `json:"generation"` // how often the queue was opened
	Revision   int64  `json:"revision,omitempty"`
	ID         string `json:"id,omitempty"`
	Open       bool   `json:"open,omitempty"` // lets every item through, permanently
}

const cutVersion = 1

func NewCut() *Cut {
	return &Cut{Waiting: btree.New(32, func(a, b *Item) bool { return compareAge(a, b) < 0 }), named: map[string]int{}, OpeningRev: -1}
}

// Passes reports whether the cut lets an item through. Without a cut all pass.
func (c *Cut) Passes(it *Item) bool {
	return c == nil || c.Open || compareAge(it, &Item{Rev: c.Revision, Ref: c.ID}) <= 0
}

// userID returns the item's ItemOptions.ID.
func (it *Item) userID() string {
	_, l, _ := it.Read()
	return string(l.ID)
}

// Name returns the ID by which users know the item.
func (it *Item) Name() string { return cmp.Or(it.userID(), it.Ref) }

func (c *Cut) hold(it *Item) {
	c.Waiting.ReplaceOrInsert(it)
	if id := it.userID(); id != "" {
		c.named[id]++
	}
}

func (c *Cut) release(it *Item) {
	c.Waiting.Delete(it)
	if id := it.userID(); id != "" {
		c.named[id]--
		if c.named[id] == 0 {
			delete(c.named, id)
		}
	}
}

// setCut applies the cut's key; kv is nil if it was deleted. A cut in a newer format leaves the position unchanged.
func (b *Backlog) setCut(kv *mvccpb.KeyValue) {
	c := b.Cut
	if c == nil {
		return
	}
	old := c.cutValue
	c.cutValue = cutValue{}
	c.Mod = 0
	c.Newer = false
	c.OpeningRev = -1
	if kv != nil {
		c.Mod = kv.ModRevision
		if json.Unmarshal(kv.Value, &c.cutValue) != nil || c.Version != cutVersion {
			c.cutValue, c.Newer = old, true
		}
	}
	for {
		it, ok := c.Waiting.Min()
		if !ok || !c.Passes(it) {
			break
		}
		b.unindex(it)
		b.dirty = append(b.dirty, it)
	}
	if c.Generation >= old.Generation {
		return
	}
	for _, it := range b.Items { // the key was deleted, so all items wait again
		if it.Status != Taken && it.Status != Requested {
			b.unindex(it)
			b.dirty = append(b.dirty, it)
		}
	}
}

// A Condition is recipes.Condition, where its fields are documented.
type Condition struct {
	Size  int
	IDs   []string
	After time.Duration
	Once  bool
}

// Evaluate returns the last item to release if the condition is met. Otherwise it returns when to evaluate again, or 0
// if only another item can meet the condition.
func (c *Cut) Evaluate(when Condition, now session.Instant) (last *Item, wakeAt session.Instant) {
	oldest, ok := c.Waiting.Min()
	if !ok || c.Newer || c.OpeningRev == c.Mod {
		return nil, 0
	}
	if when.Size > 0 && c.Waiting.Len() >= when.Size {
		return c.find(func(n int, _ *Item) bool { return n == when.Size }), 0
	}
	if missing := len(when.IDs); missing > 0 && c.hasAll(when.IDs) {
		wanted := map[string]bool{}
		for _, id := range when.IDs {
			wanted[id] = true
		}
		return c.find(func(_ int, it *Item) bool {
			delete(wanted, it.userID())
			return len(wanted) == 0
		}), 0
	}
	if when.After > 0 {
		if due := oldest.enqueuedAt + session.Instant(min(when.After, session.MaxDuration)); now < due {
			return nil, due
		}
		last, _ = c.Waiting.Max()
	}
	return last, 0
}

func (c *Cut) hasAll(ids []string) bool {
	for _, id := range ids {
		if c.named[id] == 0 {
			return false
		}
	}
	return true
}

// find returns the oldest waiting item that matches. n counts the items from 1.
func (c *Cut) find(match func(n int, it *Item) bool) (found *Item) {
	n := 0
	c.Waiting.Ascend(func(it *Item) bool {
		n++
		if match(n, it) {
			found = it
		}
		return found == nil
	})
	return found
}

// EncodeOpened returns the value of a cut that lets all items up to last through.
func (c *Cut) EncodeOpened(last *Item, once bool) string {
	v := cutValue{Version: cutVersion, Generation: c.Generation + 1, Revision: last.Rev, ID: last.Ref, Open: once}
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode cut: %v", err)) // numbers and a string cannot fail
	}
	return string(b)
}
