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

// A Line is this process's copy of all claims for one thing, in the order of their create
// revisions.
type Line struct {
	View     *View
	Root     string // prefix of all claims in the line; the view's may be longer
	rule     Rule
	limitKey string // where a semaphore's limit stands; else empty

	mu       sync.Mutex
	rev      int64 // the copy contains everything up to here
	heardRev int64 // the newest change of the line that the server has told this process of
	order    []Entry
	let      int               // how many at the front of order hold; those of ours know it
	limit    Limit             // of a semaphore
	claims   map[string]*Claim // ours, by key
	moved    wait.News
}

// An Entry is one claim in a line, of any process.
type Entry struct {
	Key   string
	Rev   int64 // create revision, the place in line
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

// Line returns the line of that name, for one claim or reader. Claim.Forget or View.Leave must
// follow.
func (e *Engine) Line(kind *Kind, name string) *Line { return e.Part(kind, name, "") }

// Part returns a copy of a line that contains only the claims whose IDs begin with part. It is
// for claims that need no others.
func (e *Engine) Part(kind *Kind, name, part string) *Line {
	return OpenView(e, kind.Prefix(name)+part, func(v *View) *Line {
		return NewLine(v, kind.Prefix(name), kind.Rule, kind.LimitKey(name))
	})
}

func NewLine(v *View, root string, rule Rule, limitKey string) *Line {
	return &Line{View: v, Root: root, rule: rule, limitKey: limitKey, claims: map[string]*Claim{}}
}

// Reset replaces the copy by the line as of rev.
func (l *Line) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	order, lim := Parse(l.limitKey, kvs)
	l.mu.Lock()
	l.order, l.let, l.limit, l.rev = order, 0, lim, rev
	for _, e := range order {
		if cl := l.claims[e.Key]; cl != nil {
			cl.stands(e)
		}
	}
	var gone []loss
	for _, cl := range l.claims {
		switch {
		case l.place(cl) >= 0:
		case cl.rev != 0 && cl.rev <= rev: // a claim that may not have been put yet may be absent
			gone = cl.goneLocked(gone)
		}
	}
	l.admitLocked()
	l.mu.Unlock()
	loseAll(gone)
}

func (l *Line) Renew() {
	l.Reset(nil, math.MaxInt64) // all claims that were known to stand are gone
	l.mu.Lock()
	l.rev, l.heardRev = 0, 0
	l.mu.Unlock()
}

// Apply takes the events since then.
func (l *Line) Apply(events []*clientv3.Event) {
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
			cl.stands(en)
		}
	}
	l.admitLocked()
	l.mu.Unlock()
	loseAll(gone)
}

// limitLocked takes a new limit. It wakes the claims that want more than the limit.
func (l *Line) limitLocked(e *clientv3.Event) {
	l.limit = Limit{}
	if e.Type != mvccpb.Event_DELETE {
		l.limit = limitOf(e.Kv)
	}
	for _, cl := range l.claims {
		cl.nudge()
	}
}

func (e Entry) Foreign() bool { return isForeign(e.Key) }

// Parse separates the keys under a line's prefix into claims, in their order, and the limit.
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
func (l *Line) removeLocked(i int) {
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

// place returns the index of one of our claims in order, or -1. A claim that is in order knows
// its revision.
func (l *Line) place(cl *Claim) int {
	if i, ok := slices.BinarySearchFunc(l.order, Entry{Key: cl.Key, Rev: cl.rev}, ByRevision); ok {
		return i
	}
	return -1
}

// Hears notes that the server told this process of a change at rev.
func (l *Line) Hears(rev int64) {
	l.mu.Lock()
	l.heardRev = max(l.heardRev, rev)
	l.mu.Unlock()
}

// Look calls f with the line, which f must not keep, and returns a channel that closes with the
// next change. whole is false if the copy lacks a change that the server has told this process
// of. So a leader never sees a state in which nobody leads.
func (l *Line) Look(f func(order []Entry, lim Limit)) (whole bool, moved <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l.order, l.limit)
	return l.rev >= l.heardRev, l.moved.Next()
}

// admitLocked tells our claims that hold now, and everybody who looks at the line. It wakes
// nobody else.
func (l *Line) admitLocked() {
	l.moved.Tell()
	n := l.rule(l.order, l.limit)
	for i := l.let; i < n; i++ { // the earlier ones know it
		if cl := l.claims[l.order[i].Key]; cl != nil && !cl.head {
			cl.head = true
			cl.nudge()
		}
	}
	l.let = n
}
