package session

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// A WaitQueue is this process's copy of all claims for one thing, in the order of their create revisions.
type WaitQueue struct {
	View     *View
	Root     string // prefix of all its claims; the view's may be longer
	rule     Rule
	limitKey string // the key of a semaphore's limit; else empty

	mu       sync.Mutex
	rev      int64 // the copy contains everything up to here
	heardRev int64 // the newest change that the server has reported to this process
	order    []Entry
	let      int               // how many claims at the front of order hold; ours have been told
	limit    Limit             // of a semaphore
	claims   map[string]*Claim // ours, by key
	moved    wait.Notifier
}

// An Entry is one claim in a wait queue, of any process.
type Entry struct {
	Key   string
	Rev   int64 // create revision, which decides the position
	Mod   int64 // revision of the value
	Value Value
}

// Who names the owner in messages.
func (e Entry) Who() string {
	if e.Value.Owner == "" {
		return fmt.Sprintf("the foreign key %s (fence %d)", e.Key, e.Rev)
	}
	return fmt.Sprintf("%s (fence %d)", e.Value.Owner, e.Rev)
}

func ByRevision(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Rev, b.Rev), cmp.Compare(a.Key, b.Key))
}

// WaitQueue returns the wait queue of that name, for one claim or reader. Claim.Forget or View.Leave must follow.
func (e *Engine) WaitQueue(kind *Kind, name string) *WaitQueue { return e.Part(kind, name, "") }

// Part returns a copy of a wait queue that contains only the claims whose IDs begin with part. It is for claims that
// need no others.
func (e *Engine) Part(kind *Kind, name, part string) *WaitQueue {
	return OpenView(e, kind.Prefix(name)+part, func(v *View) *WaitQueue {
		return NewWaitQueue(v, kind.Prefix(name), kind.Rule, kind.LimitKey(name))
	})
}

func NewWaitQueue(v *View, root string, rule Rule, limitKey string) *WaitQueue {
	return &WaitQueue{View: v, Root: root, rule: rule, limitKey: limitKey, claims: map[string]*Claim{}}
}

// Reset replaces the copy by the wait queue as of rev.
func (l *WaitQueue) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	order, lim := Parse(l.limitKey, kvs)
	l.mu.Lock()
	l.order = order
	l.let = 0
	l.limit = lim
	l.rev = rev
	for _, e := range order {
		if cl := l.claims[e.Key]; cl != nil {
			cl.notePresent(e)
		}
	}
	var gone []loss
	for _, cl := range l.claims {
		switch {
		case l.indexOf(cl) >= 0:
		case cl.rev != 0 && cl.rev <= rev: // a claim that may not have been put yet may be absent
			gone = cl.goneLocked(gone)
		}
	}
	l.admitLocked()
	l.mu.Unlock()
	loseAll(gone)
}

func (l *WaitQueue) Renew() {
	l.Reset(nil, math.MaxInt64) // all claims that were known to exist are gone
	l.mu.Lock()
	l.rev, l.heardRev = 0, 0
	l.mu.Unlock()
}

// Apply applies new events.
func (l *WaitQueue) Apply(events []*clientv3.Event) {
	put := make([]Entry, len(events)) // read without the lock: the owner of a new claim wants the lock right now
	for i, e := range events {
		if e.Type == mvccpb.Event_PUT {
			put[i] = EntryOf(e.Kv)
		}
	}
	var gone []loss // they are told when l.mu is free
	l.mu.Lock()
	for n, e := range events {
		l.rev = max(l.rev, e.Kv.ModRevision)
		key := string(e.Kv.Key)
		if l.limitKey != "" && key == l.limitKey {
			l.limitLocked(e)
			continue
		}
		cl := l.claims[key]
		if e.Type == mvccpb.Event_DELETE {
			l.removeLocked(slices.IndexFunc(l.order, func(e Entry) bool { return e.Key == key })) // most often the first one
			if cl != nil {
				gone = cl.goneLocked(gone)
			}
			continue
		}
		en := put[n]
		i, ok := slices.BinarySearchFunc(l.order, en, ByRevision)
		if ok {
			l.order[i] = en
		} else {
			l.order, l.let = slices.Insert(l.order, i, en), min(l.let, i)
		}
		if cl != nil {
			cl.notePresent(en)
		}
	}
	l.admitLocked()
	l.mu.Unlock()
	loseAll(gone)
}

// limitLocked takes a new limit. It wakes the claims that want more than the limit.
func (l *WaitQueue) limitLocked(e *clientv3.Event) {
	l.limit = Limit{}
	if e.Type != mvccpb.Event_DELETE {
		l.limit = limitOf(e.Kv)
	}
	for _, cl := range l.claims {
		cl.nudge()
	}
}

func (e Entry) Foreign() bool { return isForeign(e.Key) }

// Parse separates the keys under a wait queue's prefix into claims, in their order, and the limit.
func Parse(limitKey string, kvs []*mvccpb.KeyValue) (order []Entry, lim Limit) {
	order = make([]Entry, 0, len(kvs))
	for _, kv := range kvs {
		if string(kv.Key) == limitKey {
			lim = limitOf(kv)
			continue
		}
		order = append(order, EntryOf(kv))
	}
	slices.SortFunc(order, ByRevision)
	return order, lim
}

func EntryOf(kv *mvccpb.KeyValue) Entry {
	e := Entry{Key: string(kv.Key), Rev: kv.CreateRevision, Mod: kv.ModRevision}
	if isForeign(e.Key) {
		e.Value.Value = Text(kv.Value) // etcd's own Election keeps its value as it is
	} else {
		e.Value = decodeClaim(kv.Value)
	}
	return e
}

// removeLocked removes entry i. Removing the first one moves no others.
func (l *WaitQueue) removeLocked(i int) {
	switch {
	case i == 0:
		l.order[0] = Entry{}
		l.order = l.order[1:]
	case i > 0:
		l.order = slices.Delete(l.order, i, i+1)
	}
	if i >= 0 && i < l.let {
		l.let--
	}
}

// indexOf returns the index of one of our claims in l.order, or -1. A claim that is in l.order knows its revision.
func (l *WaitQueue) indexOf(cl *Claim) int {
	if i, ok := slices.BinarySearchFunc(l.order, Entry{Key: cl.Key, Rev: cl.rev}, ByRevision); ok {
		return i
	}
	return -1
}

// Hears notes that the server told this process of a change at rev.
func (l *WaitQueue) Hears(rev int64) {
	l.mu.Lock()
	l.heardRev = max(l.heardRev, rev)
	l.mu.Unlock()
}

// Look calls f with the wait queue, which f must not keep, and returns a channel that closes with the next change.
// whole is false if the copy lacks a change that the server has told this process of. So a leader never sees a state in
// which nobody leads.
func (l *WaitQueue) Look(f func(order []Entry, lim Limit)) (whole bool, moved <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.order, l.limit)
	return l.rev >= l.heardRev, l.moved.Changed()
}

// admitLocked tells our claims that hold now, and everybody who looks at the wait queue. It wakes nobody else.
func (l *WaitQueue) admitLocked() {
	l.moved.Broadcast()
	n := l.rule(l.order, l.limit)
	for i := l.let; i < n; i++ { // the earlier ones know it
		if cl := l.claims[l.order[i].Key]; cl != nil && !cl.head {
			cl.head = true
			cl.nudge()
		}
	}
	l.let = n
}
