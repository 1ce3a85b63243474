package setting

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// searchTimeout bounds the search for a valid version by a process that starts with an invalid one.
const searchTimeout = time.Second

// sameSlice reports whether a and b begin at the same address.
func sameSlice(a, b []byte) bool { return len(a) > 0 && len(b) > 0 && &a[0] == &b[0] }

// load returns the current view. This is the hot path of Load.
func (s *Setting[T]) load() *view[T] {
	if s.err != nil {
		return s.current.Load()
	}
	if cur := s.current.Load(); cur.known && cur.epoch == s.keys.Turn() {
		return cur
	}
	return s.refresh()
}

// refresh rebuilds the view from the cache, with the newest version if it is valid, else the last valid one.
func (s *Setting[T]) refresh() *view[T] {
	var report *recipes.Applied
	defer func() { // without the lock, since the program's logger may read this setting
		if report != nil {
			s.c.NoteSetting(s.label(), *report)
		}
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	epoch := s.keys.Turn()
	fresh := s.keys.Fresh() // before the value, which is as new or newer
	b, _ := s.keys.Get(s.key)
	last := s.current.Load()
	next := *last
	next.epoch = epoch
	next.known = last.known || fresh.Err == nil
	if next.known != last.known || (!next.known && last.loadErr == nil) {
		next.loadErr = fresh.Err
		next.generation++
	}
	if b != nil && !sameSlice(b, last.raw) { // a missing key says nothing: a deletion is a version
		next.raw, next.newest = b, versionIDOf(b)
		next.generation++
		v, err := s.decodeVersion(b)
		report = new(reportOf(next.newest, err))
		next.err = err
		if err == nil {
			next.Version = v
		} else if last.Number == 0 {
			next.Version = s.newestValid(last.Version)
		}
	}
	s.current.Store(&next)
	return &next
}

// newestValid returns the newest valid version in the history, for a process that has seen none.
func (s *Setting[T]) newestValid(def Version[T]) Version[T] {
	ctx, cancel := context.WithTimeout(context.Background(), searchTimeout)
	defer cancel()
	r, err := s.c.Etcd().Get(ctx, s.historyPrefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	if err != nil {
		return def
	}
	for _, kv := range r.Kvs {
		if v, err := s.decodeVersion(kv.Value); err == nil {
			return v
		}
	}
	return def
}
