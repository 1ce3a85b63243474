package recipes

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/recipes/internal/session"
)

// An Assignment is a key of [Registration.RunAssigned], and the instance that works on it.
type Assignment struct {
	Key      string    `json:"key"`            // a hash replaces the end of a key that is too long for a lock's name
	Instance string    `json:"instance"`       // Instance.ID
	Owner    string    `json:"owner"`          // Options.Owner of the instance's process
	Node     string    `json:"node,omitempty"` // ID of the node that the process uses, if known
	Fence    int64     `json:"fence"`          // the value of Held.Fence
	Since    time.Time `json:"since,omitzero"` // when the instance asked for the key, by its own clock
}

// Assignments reads which instance holds which key of [Registration.RunAssigned], sorted by key. A key is listed only
// while its work runs: not after the work has returned, nor while the key moves. The result may already be stale, so
// never use it to decide who may act. Without a quorum it waits until ctx is done.
//
// A key is held as the lock "<service>/<key>". If an instance's process takes a Mutex of such a name itself, that lock
// can appear as a key too.
func (s *Service) Assignments(ctx context.Context) (all []Assignment, err error) {
	if s.cache.Err != nil {
		return nil, s.cache.Err
	}
	err = s.c.engine.Retry(ctx, "read the assignments of service "+s.name, func(ctx context.Context) error {
		claims, _, err := s.c.engine.Snapshot(ctx, session.Lock.RootPrefix()+url.PathEscape(assignmentLockName(s.name, "")))
		if err != nil || len(claims) == 0 {
			return err
		}
		instances, _, err := s.c.engine.Snapshot(ctx, s.prefix)
		all = s.joinAssignments(claims, instances)
		return err
	})
	return all, err
}

// joinAssignments matches the holders of locks with instances. An instance and its locks share a lease.
func (s *Service) joinAssignments(claims, instances []*mvccpb.KeyValue) (all []Assignment) {
	var records []*record
	idsByLease := map[int64][]string{}
	for _, kv := range instances {
		if r := recordOf(s.name, s.prefix, kv); r != nil {
			records = append(records, r)
			idsByLease[kv.Lease] = append(idsByLease[kv.Lease], r.ID)
		}
	}
	var keys []string
	var candidates [][]string
	for name, own := range groupByName(session.Lock.RootPrefix(), claims) {
		order, _ := session.Parse("", own)
		if len(order) == 0 || order[0].Value.Shared {
			continue
		}
		holder := order[0]
		claim := own[slices.IndexFunc(own, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == holder.Key })]
		if ids := idsByLease[claim.Lease]; len(ids) > 0 {
			if slices.Contains(ids, holder.Value.Instance) {
				ids = []string{holder.Value.Instance}
			}
			key := strings.TrimPrefix(name, assignmentLockName(s.name, ""))
			all = append(all, Assignment{key, ids[0], holder.Value.Owner, holder.Value.Node, holder.Rev, holder.Value.Since})
			keys, candidates = append(keys, key), append(candidates, ids)
		}
	}
	if len(idsByLease) < len(records) { // one process has several instances, and claims of version 1.6 name none
		slices.SortFunc(records, byID)
		for i, id := range (serviceSnapshot{records: newestPerID(records)}).assignAll(keys) {
			if slices.Contains(candidates[i], id) {
				all[i].Instance = id
			}
		}
	}
	slices.SortFunc(all, func(a, b Assignment) int { return strings.Compare(a.Key, b.Key) })
	return all
}
