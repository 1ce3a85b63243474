package keyrestore

import (
	"fmt"
	"maps"
	"slices"
)

// A LeaseError says that a key of Selection.Keys cannot be restored, because of a lease.
type LeaseError struct {
	Key        string
	InSnapshot bool // otherwise it has the lease now
}

func (e *LeaseError) Error() string {
	if e.InSnapshot {
		return fmt.Sprintf("the key %q had a TTL or another lease in the snapshot", e.Key)
	}
	return fmt.Sprintf("the key %q has a TTL or another lease now", e.Key)
}

// checkLeases returns a LeaseError for a named key that a plan would skip.
func (s Store) checkLeases(want map[string]string, current view) error {
	if s.Only == nil {
		return nil
	}
	for _, key := range s.Only.Keys {
		_, wasPermanent := want[key] // otherwise checkExists refuses it, and deleting the key would not help
		gainedLease := current.keys[key].GetLease() != 0 && (wasPermanent || s.Undo)
		if s.Leased[key] || gainedLease {
			return &LeaseError{Key: key, InSnapshot: s.Leased[key]}
		}
	}
	return nil
}

// spareLeased returns the store without the keys that had a lease in the snapshot and are permanent now, since a plan
// would delete them. skipped has these keys, those that have got a lease since, and those that had one and are gone. Rows
// are exempt: the other rows of the transaction that made one permanent are rolled back too.
func (s Store) spareLeased(want map[string]string, current view, tables dirSet) (spared view, skipped []string) {
	var holes []keyRange
	spared = current
	spared.keys = maps.Clone(current.keys)
	for key, kv := range current.keys {
		_, wasPermanent := want[key]
		switch {
		case !isPlain(key) || tables.find(key) != "":
		case kv.Lease == 0 && s.Leased[key]:
			delete(spared.keys, key)
			holes, skipped = append(holes, singleKeyRange(key)), append(skipped, key)
		case kv.Lease != 0 && wasPermanent:
			skipped = append(skipped, key)
		}
	}
	for key := range s.Leased {
		if current.keys[key] == nil && isPlain(key) && tables.find(key) == "" && recipesDirOf(key) == "" {
			skipped = append(skipped, key)
		}
	}
	_, spared.ranges = splitRanges(current.ranges, holes)
	slices.Sort(skipped)
	return spared, skipped
}
