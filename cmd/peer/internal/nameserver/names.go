package nameserver

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/recipes"
)

// nameIndex is the set of the services, or of the elections, that have a key in the store. One watch
// keeps the set up to date. So a query for an unknown name causes no request to the cluster.
type nameIndex struct {
	mu        sync.RWMutex
	keys      map[string]map[string]struct{} // the store's keys for each name
	spellings map[string][]string            // the names for each DNS spelling; see lowerASCII and sanitize
	parents   map[string]int                 // for "b": how many spellings end in ".b"
	current   bool                           // the names are up to date with the cluster
}

func newNameIndex() *nameIndex {
	return &nameIndex{keys: map[string]map[string]struct{}{}, spellings: map[string][]string{}, parents: map[string]int{}}
}

// watch keeps the set up to date until ctx ends. Each key consists of prefix, an escaped name, a
// slash, and a suffix that does not matter here.
func (idx *nameIndex) watch(ctx context.Context, c *recipes.Client, prefix string) {
	for changes, fresh := range c.Keys(prefix).Watch(ctx) {
		idx.mu.Lock()
		for _, ch := range changes {
			escaped, _, ok := strings.Cut(ch.Key[len(prefix):], "/")
			if name, err := url.PathUnescape(escaped); ok && err == nil && name != "" {
				idx.applyChange(name, ch.Key, ch.Gone)
			}
		}
		idx.current = fresh.StaleSince.IsZero()
		idx.mu.Unlock()
	}
}

func (idx *nameIndex) applyChange(name, key string, gone bool) {
	keys := idx.keys[name]
	switch {
	case !gone && keys == nil:
		idx.keys[name] = map[string]struct{}{key: {}}
		idx.updateSpellings(name, 1)
	case !gone:
		keys[key] = struct{}{}
	case keys != nil:
		delete(keys, key)
		if len(keys) == 0 {
			delete(idx.keys, name)
			idx.updateSpellings(name, -1)
		}
	}
}

// updateSpellings adds a name to the spellings, or removes the name if n is -1.
func (idx *nameIndex) updateSpellings(name string, n int) {
	for _, s := range slices.Compact([]string{lowerASCII(name), sanitize(name)}) {
		if n > 0 {
			idx.spellings[s] = append(idx.spellings[s], name)
		} else {
			idx.spellings[s] = slices.DeleteFunc(idx.spellings[s], func(o string) bool { return o == name })
			if len(idx.spellings[s]) == 0 {
				delete(idx.spellings, s)
			}
		}
		for _, parent, ok := strings.Cut(s, "."); ok; _, parent, ok = strings.Cut(parent, ".") {
			idx.parents[parent] += n
			if idx.parents[parent] == 0 {
				delete(idx.parents, parent)
			}
		}
	}
}

// A match is the result of looking up a queried name in a nameIndex.
type match struct {
	names   []string // the best matches; the query is ambiguous if there is more than one
	parent  bool     // the queried name is a parent domain of other names
	current bool
}

// find looks up qname, which is in lower case. An exact match is best. Next come
// names that differ in case, and then names that have other characters in place of hyphens.
func (idx *nameIndex) find(qname string) match {
	idx.mu.RLock()
	defer idx.mu.RUnlock()
	m := match{parent: idx.parents[qname] > 0, current: idx.current}
	if idx.keys[qname] != nil {
		m.names = []string{qname}
		return m
	}
	for _, name := range idx.spellings[qname] {
		if lowerASCII(name) == qname {
			m.names = append(m.names, name)
		}
	}
	if m.names == nil {
		m.names = slices.Clone(idx.spellings[qname])
	}
	return m
}

// lowerASCII converts to lower case as DNS does, for ASCII letters only. Resolvers change the case at
// random.
func lowerASCII(name string) string {
	b := []byte(name)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c - 'A' + 'a'
		}
	}
	return string(b)
}

// sanitize returns name in lower case, with a hyphen for each character that some resolvers reject.
func sanitize(name string) string {
	return strings.Map(func(r rune) rune {
		if ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') || r == '_' || r == '.' {
			return r
		}
		return '-'
	}, lowerASCII(name))
}
