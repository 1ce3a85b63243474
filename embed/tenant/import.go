package tenant

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/embed/etcdfile"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/bounds"
)

// A Survey describes an etcd's data as it would count for an application.
type Survey struct {
	Usage
	Revision int64         // the last one of that etcd
	Stored   int64         // bytes of all versions; the database takes at least that
	Longest  time.Duration // the longest lease TTL

	ManyLeases bool // it has so many leases that no further one is granted
	*Oversized      // set by Measure; a pointer, so that surveys can be compared
}

// Oversized lists the data that an application with the default limits could not write again.
type Oversized struct {
	Large map[string]int64 // the keys that exceed the default request size, with the bytes that they need
}

// Measure adds up the data of an etcd, as it would count for the named application.
func Measure(ctx context.Context, name string, from *etcdfile.Data) (s Survey, err error) {
	ks, costs := newKeyspace(name, nil), map[string]int64{}
	s.Oversized = &Oversized{Large: map[string]int64{}}
	err = from.Changes(ctx, func(c etcdfile.Change) error {
		cost := keyCost(c.KV.Key, c.KV.Value) + int64(len(ks.prefix))
		s.Revision, s.Stored = c.Revision, s.Stored+cost
		costs[string(c.KV.Key)] = cost
		if c.Deleted || len(c.KV.Key) == 0 {
			delete(costs, string(c.KV.Key))
		}
		delete(s.Large, string(c.KV.Key))
		if cost+bounds.RequestHeader > bounds.DefaultRequestBytes { // the cost covers the fields of a put
			s.Large[string(c.KV.Key)] = cost + bounds.RequestHeader
		}
		return nil
	})
	if err != nil {
		return s, err
	}
	compacted, _ := from.Compacted()
	s.Revision = max(1, s.Revision, compacted)
	s.Keys = int64(len(costs))
	for _, cost := range costs {
		s.Bytes += cost
	}
	leases, err := from.Leases()
	for _, l := range leases {
		s.Leases, s.Bytes = s.Leases+1, s.Bytes+leaseCost
		s.Longest = max(s.Longest, time.Duration(l.TTL)*time.Second)
	}
	s.ManyLeases = s.Leases >= maxLeases
	return s, err
}

// Import writes a new database into the member's directory dir, for embed.Refound, and returns its size. In it, the
// named application has all of the etcd's keys with their revisions and history, and the leases with their IDs. The
// import record and the lease marks take one more revision. Members, users and alarms are not imported.
func Import(ctx context.Context, name string, from *etcdfile.Data, dir string) (size int64, err error) {
	path := memberdir.Dir{Data: dir}.DB()
	ks := newKeyspace(name, nil)
	part := Part{name: name}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return 0, err
	}
	leases, err := from.Leases()
	if err != nil {
		return 0, err
	}
	err = etcdfile.Write(path, nil, func(w *etcdfile.Writer) error {
		w.OwnVersion()
		last, finished := from.Compacted()
		w.Compacted(last, finished)
		err := from.Changes(ctx, func(c etcdfile.Change) error {
			if len(c.KV.Key) > 0 { // etcdutl's --bump-revision leaves an entry without a key
				c.KV.Key = ks.withPrefix(c.KV.Key)
			}
			last = max(last, c.Revision)
			return w.Change(c)
		})
		rev := max(last, 1) + 1
		w.Change(etcdfile.Change{Revision: rev, KV: &mvccpb.KeyValue{Key: part.importKey(), CreateRevision: rev, ModRevision: rev, Version: 1}})
		for i, l := range leases {
			w.Lease(l)
			w.Change(etcdfile.Change{
				Revision: rev,
				Sub:      int64(i + 1),
				KV:       &mvccpb.KeyValue{Key: part.leaseKey(l.ID), CreateRevision: rev, ModRevision: rev, Version: 1, Lease: l.ID},
			})
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("write the imported data: %w", err)
	}
	fi, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	return fi.Size(), nil
}
