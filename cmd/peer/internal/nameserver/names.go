package nameserver

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/recipes"
)

// names is the set of the services, or of the elections, that have a key in the store. One watch
// keeps the set up to date. So a query for an unknown name causes no request to the cluster.
type names struct {
	mu      sync.RWMutex
	keys    map[string]map[string]struct{} // the store's keys for each name
	spelled map[string][]string            // the names for each DNS spelling; see lower and plain
	parents map[string]int                 // for "b": how many spellings end in ".b"
	current bool                           // the names are up to date with the cluster
}

func newNames() *names {
	return &names{keys: map[string]map[string]struct{}{}, spelled: map[string][]string{}, parents: map[string]int{}}
}

// follow keeps the set up to date until ctx ends. Each key consists of prefix, an escaped name, a
// slash, and a suffix that does not matter here.
func (ns *names) follow(ctx context.Context, c *recipes.Client, prefix string) {
	for changes, fresh := range c.Keys(prefix).Watch(ctx) {
		ns.mu.Lock()
		for _, ch := range changes {
			escaped, _, ok := strings.Cut(ch.Key[len(prefix):], "/")
			if name, err := url.PathUnescape(escaped); ok && err == nil && name != "" {
				ns.change(name, ch.Key, ch.Gone)
			}
		}
		ns.current = fresh.StaleSince.IsZero()
		ns.mu.Unlock()
	}
}

func (ns *names) change(name, key string, gone bool) {
	keys := ns.keys[name]
	switch {
	case !gone && keys == nil:
		ns.keys[name] = map[string]struct{}{key: {}}
		ns.spell(name, 1)
	case !gone:
		keys[key] = struct{}{}
	case keys != nil:
		delete(keys, key)
		if len(keys) == 0 {
			delete(ns.keys, name)
			ns.spell(name, -1)
		}
	}
}

// spell adds a name to the spellings, or removes the name if n is -1.
func (ns *names) spell(name string, n int) {
	for _, s := range slices.Compact([]string{lower(name), plain(name)}) {
		if n > 0 {
			ns.spelled[s] = append(ns.spelled[s], name)
		} else if ns.spelled[s] = slices.DeleteFunc(ns.spelled[s], func(o string) bool { return o == name }); len(ns.spelled[s]) == 0 {
			delete(ns.spelled, s)
		}
		for _, parent, ok := strings.Cut(s, "."); ok; _, parent, ok = strings.Cut(parent, ".") {
			ns.parents[parent] += n
			if ns.parents[parent] == 0 {
				delete(ns.parents, parent)
			}
		}
	}
}

// A match is the result of looking up a queried name in names.
type match struct {
	names   []string // the best matches; the query is ambiguous if there is more than one
	parent  bool     // the queried name is a parent domain of other names
	current bool
}

// find looks up the queried name asked, which is in lower case. An exact match is best. Next come
// names that differ in case, and then names that have other characters in place of hyphens.
func (ns *names) find(asked string) match {
	ns.mu.RLock()
	defer ns.mu.RUnlock()
	m := match{parent: ns.parents[asked] > 0, current: ns.current}
	if ns.keys[asked] != nil {
		m.names = []string{asked}
		return m
	}
	for _, name := range ns.spelled[asked] {
		if lower(name) == asked {
			m.names = append(m.names, name)
		}
	}
	if m.names == nil {
		m.names = slices.Clone(ns.spelled[asked])
	}
	return m
}

// lower converts to lower case as DNS does, for ASCII letters only. Resolvers change the case at
// random.
func lower(name string) string {
	b := []byte(name)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c - 'A' + 'a'
		}
	}
	return string(b)
}

// plain returns name in lower case, with a hyphen for each character that some resolvers reject.
func plain(name string) string {
	return strings.Map(func(r rune) rune {
		if ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') || r == '_' || r == '.' {
			return r
		}
		return '-'
	}, lower(name))
}
