package recipes

import (
	"cmp"
	"slices"
	"sort"
	"strings"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// A readSet is the rows and lists that a run has read. It never changes.
type readSet struct {
	keys  map[string]bool
	spans []keySpan // sorted and disjoint
}

func newReadSet(tx *Tx) *readSet {
	s := &readSet{keys: make(map[string]bool, len(tx.usedKeys))}
	for _, key := range tx.usedKeys {
		s.keys[key] = true
	}
	for _, span := range slices.SortedFunc(slices.Values(tx.spans), func(a, b keySpan) int { return strings.Compare(a.from, b.from) }) {
		if last := len(s.spans) - 1; last >= 0 && span.from <= s.spans[last].end {
			s.spans[last].end = max(s.spans[last].end, span.end)
		} else {
			s.spans = append(s.spans, span)
		}
	}
	return s
}

// spanAt returns the span that has the key, or an empty one.
func (s *readSet) spanAt(key string) keySpan {
	i := sort.Search(len(s.spans), func(i int) bool { return key < s.spans[i].end })
	if i == len(s.spans) || key < s.spans[i].from {
		return keySpan{}
	}
	return s.spans[i]
}

func (s *readSet) hasKey(key string) bool { return s.keys[key] || s.spanAt(key) != keySpan{} }

func (s *readSet) hasKeyOf(e *clientv3.Event) bool { return s.hasKey(string(e.Kv.Key)) }

// covers reports whether s has all that other has.
func (s *readSet) covers(other *readSet) bool {
	for key := range other.keys {
		if !s.hasKey(key) {
			return false
		}
	}
	return !slices.ContainsFunc(other.spans, func(span keySpan) bool { return s.spanAt(span.from).end < span.end })
}

// sideReads are what the goroutine of a run has read beside its Tx.
type sideReads struct {
	caches     map[<-chan struct{}]session.CacheRead // by their Superseded
	triedView  bool
	readSecret bool
	badSetting error // why a setting's value may be wrong although its cache is current
}

func logCacheRead(read session.CacheRead) {
	addToRunLog(func(l *runLog) {
		if l.caches == nil {
			l.caches = map[<-chan struct{}]session.CacheRead{}
		}
		l.caches[read.Superseded] = read
	})
}

// LogSettingRead tells Derive that this goroutine has read a setting that is secret, or whose value may be wrong. That
// error must not quote the value.
func (wiredClient) LogSettingRead(secret bool, unusable error) {
	addToRunLog(func(l *runLog) { l.readSecret, l.badSetting = l.readSecret || secret, cmp.Or(l.badSetting, unusable) })
}

// Deriving returns session.Deriving.
func (wiredClient) Deriving() *atomic.Int64 { return &session.Deriving }
