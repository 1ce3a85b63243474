package recipes

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// A recreated cluster has no registrations, and a restored one has old ones. Each registered process notices that
// within a third of its TTL, and registers again. Until then readers see the previous instances, marked as stale.

var errAwaitingInstances = errors.New("the cluster was recreated or restored, and some instances have not registered again yet")

// retainedInstances are the previous instances that have not registered again yet.
type retainedInstances struct {
	records []*record // one for each ID, by ID
	since   time.Time
	timeout time.Duration
	expiry  *time.Timer // forgets them
}

func findID(rs []*record, id string) (int, bool) {
	return slices.BinarySearchFunc(rs, id, func(r *record, id string) int { return strings.Compare(r.ID, id) })
}

// take removes an instance that has registered again, and returns its usage; nil if it was not retained.
func (ri *retainedInstances) take(id string) *usage {
	i, found := findID(ri.records, id)
	if !found {
		return nil
	}
	use := ri.records[i].use
	ri.records = slices.Delete(slices.Clone(ri.records), i, i+1)
	return use
}

// mergeWith returns the retained records together with now, sorted by ID.
func (ri *retainedInstances) mergeWith(now []*record) []*record {
	if len(ri.records) == 0 {
		return now
	}
	all := slices.Concat(now, ri.records)
	slices.SortFunc(all, byID)
	return all
}

// retainMissing retains those of rs that the cluster lacks, long enough for them to register again. Each Reset restarts
// the timeout, since no instance can register while the cluster is unreachable.
func (c *catalog) retainMissing(rs []*record) {
	ri := &c.retained
	ri.records = nil
	for _, r := range rs {
		if _, back := findID(c.order, r.ID); !back {
			ri.records = append(ri.records, r)
		}
	}
	if ri.expiry != nil {
		ri.expiry.Stop()
	}
	if len(ri.records) == 0 {
		return
	}
	var expiry *time.Timer
	expiry = time.AfterFunc(ri.timeout, func() {
		c.cache.Update(func(synced bool) bool {
			over := ri.expiry == expiry && synced // otherwise the next Reset decides
			if over {
				ri.records = nil
			}
			return over
		})
	})
	ri.expiry = expiry
}
