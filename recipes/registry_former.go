package recipes

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// A cluster that was set up anew has no registrations at first, and one that was restored has
// old ones. The registered processes still run. Each notices within a third of its TTL, and
// registers again. Until then readers see the instances of before, marked as stale.

var errFormer = errors.New("the cluster was recreated or restored, and some instances have not registered again yet")

// formers are the former instances that the cluster does not have yet.
type formers struct {
	records  []*record // one for each ID, by ID
	since    time.Time
	patience time.Duration
	end      *time.Timer // forgets them
}

func findID(rs []*record, id string) (int, bool) {
	return slices.BinarySearchFunc(rs, id, func(r *record, id string) int { return strings.Compare(r.ID, id) })
}

// take returns the usage of an instance that has registered again, and forgets it here; nil if
// it is not awaited.
func (f *formers) take(id string) *usage {
	i, found := findID(f.records, id)
	if !found {
		return nil
	}
	use := f.records[i].use
	f.records = slices.Delete(slices.Clone(f.records), i, i+1)
	return use
}

// among returns the records that readers see: those in now, one for each ID, and those still
// awaited.
func (f *formers) among(now []*record) []*record {
	if len(f.records) == 0 {
		return now
	}
	all := slices.Concat(now, f.records)
	slices.SortFunc(all, byID)
	return all
}

// await keeps those of rs that the cluster does not have, for a time in which they can
// register again. That time starts again with each Reset, since nobody can register while the
// cluster is unreachable.
func (c *catalog) await(rs []*record) {
	f := &c.formers
	f.records = nil
	for _, r := range rs {
		if _, back := findID(c.order, r.ID); !back {
			f.records = append(f.records, r)
		}
	}
	if f.end != nil {
		f.end.Stop()
	}
	if len(f.records) == 0 {
		return
	}
	var end *time.Timer
	end = time.AfterFunc(f.patience, func() {
		c.copy.Adjust(func(follows bool) bool {
			over := f.end == end && follows // else the next Reset decides
			if over {
				f.records = nil
			}
			return over
		})
	})
	f.end = end
}
