package session

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// A WaitQueue caches all claims on one name, in the order of their create revisions.
type WaitQueue struct {
	View     *View
	Root     string // prefix of all its claims; the view's may be longer
	rule     Rule
	limitKey string // the key of a semaphore's limit; otherwise empty

	mu          sync.Mutex
	rev         int64 // the cache contains everything up to here
	observedRev int64 // the newest change that the server has reported to this process
	order       []Entry
	granted     int               // how many claims at the front are granted; ours have been notified
	limit       Limit             // of a semaphore
	claims      map[string]*Claim // ours, by key
	changes     wait.Notifier
}

// An Entry is one claim in a wait queue, of any process.
type Entry struct {
	Key   string
	Rev   int64 // create revision, which decides the position
	Mod   int64 // revision of the value
	Value Value
}

// Describe names the owner in messages.
func (e Entry) Describe() string {
	if e.Value.Owner == "" {
		return fmt.Sprintf("the foreign key %s (fence %d)", e.Key, e.Rev)
	}
	return fmt.Sprintf("%s (fence %d)", e.Value.Owner, e.Rev)
}

func ByRevision(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Rev, b.Rev), cmp.Compare(a.Key, b.Key))
}

// WaitQueue returns the named wait queue, for one claim or reader. The caller must call Claim.Forget or View.Release.
func (e *Engine) WaitQueue(kind *Kind, name string) *WaitQueue {
	return e.PartialWaitQueue(kind, name, "")
}

// HasWaitQueue reports whether the named wait queue is cached.
func (e *Engine) HasWaitQueue(kind *Kind, name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.views[viewKey{reflect.TypeFor[*WaitQueue](), kind.Prefix(name)}] != nil
}

// PartialWaitQueue returns a wait queue that caches only the claims whose IDs begin with part. It is for claims that do
// not depend on others.
func (e *Engine) PartialWaitQueue(kind *Kind, name, part string) *WaitQueue {
	return OpenView(e, kind.Prefix(name)+part, func(v *View) *WaitQueue {
		return NewWaitQueue(v, kind.Prefix(name), kind.Rule, kind.LimitKey(name))
	})
}

func NewWaitQueue(v *View, root string, rule Rule, limitKey string) *WaitQueue {
	return &WaitQueue{View: v, Root: root, rule: rule, limitKey: limitKey, claims: map[string]*Claim{}}
}

// Reset replaces the cache by the wait queue as of rev.
func (q *WaitQueue) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	order, lim := Parse(q.limitKey, kvs)
	q.mu.Lock()
	q.order = order
	q.granted = 0
	q.limit = lim
	known := max(q.rev, rev)
	if rev < q.rev { // the revisions of a corrupt member were ahead
		q.observedRev = 0
	}
	q.rev = rev
	var misfenced []*Session
	for _, e := range order {
		if cl := q.claims[e.Key]; cl != nil {
			if cl.holder != nil && !cl.gone && cl.fence != e.Rev {
				misfenced = append(misfenced, cl.Session)
			}
			cl.markPresentLocked(e)
		}
	}
	var gone []loss
	for _, cl := range q.claims {
		switch {
		case q.indexOf(cl) >= 0:
		case cl.rev != 0 && cl.rev <= known: // a claim that may not have been put yet may be absent
			gone = cl.markGoneLocked(gone)
		}
	}
	q.grantLocked()
	q.mu.Unlock()
	notifyLosses(gone)
	for _, s := range misfenced {
		// Its guard can never hold again. The key stays until the lease expires, so the holder has time to stop.
		s.End(errWrongFence)
	}
}

func (q *WaitQueue) Invalidate() {
	q.Reset(nil, math.MaxInt64) // all claims that were known to exist are gone
	q.mu.Lock()
	q.rev, q.observedRev = 0, 0
	q.mu.Unlock()
}

// Apply applies new events.
func (q *WaitQueue) Apply(events []*clientv3.Event) {
	put := make([]Entry, len(events)) // decoded outside the lock, which a new claim's owner is waiting for
	for i, e := range events {
		if e.Type == mvccpb.Event_PUT {
			put[i] = EntryOf(e.Kv)
		}
	}
	var gone []loss // notified after q.mu is released
	q.mu.Lock()
	for n, e := range events {
		q.rev = max(q.rev, e.Kv.ModRevision)
		key := string(e.Kv.Key)
		if q.limitKey != "" && key == q.limitKey {
			q.applyLimitLocked(e)
			continue
		}
		cl := q.claims[key]
		if e.Type == mvccpb.Event_DELETE {
			q.removeLocked(slices.IndexFunc(q.order, func(e Entry) bool { return e.Key == key })) // most often the first one
			if cl != nil {
				gone = cl.markGoneLocked(gone)
			}
			continue
		}
		en := put[n]
		i, ok := slices.BinarySearchFunc(q.order, en, ByRevision)
		if ok {
			q.order[i] = en
		} else {
			q.order, q.granted = slices.Insert(q.order, i, en), min(q.granted, i)
		}
		if cl != nil {
			cl.markPresentLocked(en)
		}
	}
	q.grantLocked()
	q.mu.Unlock()
	notifyLosses(gone)
}

// applyLimitLocked applies a new limit, and wakes our claims, whose weights may exceed it.
func (q *WaitQueue) applyLimitLocked(e *clientv3.Event) {
	q.limit = Limit{}
	if e.Type != mvccpb.Event_DELETE {
		q.limit = decodeLimit(e.Kv)
	}
	for _, cl := range q.claims {
		cl.wake()
	}
}

func (e Entry) IsForeign() bool { return isForeign(e.Key) }

// Parse separates the keys under a wait queue's prefix into claims, in their order, and the limit.
func Parse(limitKey string, kvs []*mvccpb.KeyValue) (order []Entry, lim Limit) {
	order = make([]Entry, 0, len(kvs))
	for _, kv := range kvs {
		if string(kv.Key) == limitKey {
			lim = decodeLimit(kv)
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
func (q *WaitQueue) removeLocked(i int) {
	switch {
	case i == 0:
		q.order[0] = Entry{}
		q.order = q.order[1:]
	case i > 0:
		q.order = slices.Delete(q.order, i, i+1)
	}
	if i >= 0 && i < q.granted {
		q.granted--
	}
}

// indexOf returns the index of one of our claims in q.order, or -1. A claim in q.order knows its revision.
func (q *WaitQueue) indexOf(cl *Claim) int {
	if i, ok := slices.BinarySearchFunc(q.order, Entry{Key: cl.Key, Rev: cl.rev}, ByRevision); ok {
		return i
	}
	return -1
}

// ObserveRevision records that a response has reported a change of the wait queue at rev.
func (q *WaitQueue) ObserveRevision(rev int64) {
	q.mu.Lock()
	q.observedRev = max(q.observedRev, rev)
	q.mu.Unlock()
}

// Inspect calls f with the wait queue, which f must not retain, and returns a channel that closes on the next change.
// upToDate is false if the cache lacks an observed revision, so a leader never sees a state without a leader.
func (q *WaitQueue) Inspect(f func(order []Entry, lim Limit)) (upToDate bool, changed <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f(q.order, q.limit)
	return q.rev >= q.observedRev, q.changes.Changed()
}

// grantLocked wakes our newly granted claims and the callers of Inspect, but no other waiter.
func (q *WaitQueue) grantLocked() {
	q.changes.Broadcast()
	n := q.rule(q.order, q.limit)
	for i := q.granted; i < n; i++ { // the earlier ones have been notified
		if cl := q.claims[q.order[i].Key]; cl != nil && !cl.granted {
			cl.granted = true
			cl.wake()
		}
	}
	q.granted = n
}
