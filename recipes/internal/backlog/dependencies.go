package backlog

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A dependent item waits for other items (ItemOptions.After). Its state has DependentVersion, so builds that would
// start it too early ignore it. Its first delivery proves that its dependencies are done, which is permanent. From then
// on it is an ordinary item.
//
// A backlog blocks a dependent item while a dependency is in the queue. It does not cache dead letters, so the server
// has the final say when a consumer requests the item.
const (
	DependentVersion = 2
	MaxAfter         = 50 // dependencies of one item

	minBlockedBackoff = 10 * time.Second
	maxBlockedBackoff = 5 * time.Minute
)

// dependencies are the items that a dependent item waits for.
type dependencies struct {
	refs       []string
	backingOff bool // its delay is a backoff, not ItemOptions.Delay
}

// refPattern matches the IDs of NewID, and those of earlier builds.
var refPattern = regexp.MustCompile(`^((m|[ht][0-9a-f]{16})[0-9a-f]{14}d?-[0-9a-f]{12}|[0-9a-f]{16})-[0-9a-f]{10}$`)

// IsRef reports whether ref has the form of an item's ID.
func IsRef(ref string) bool { return refPattern.MatchString(ref) }

// isSupported reports whether this build may work on an item with this state and label.
func isSupported(s State, l Label) bool {
	if s.Version != DependentVersion {
		return true
	}
	n := len(strings.Fields(l.After))
	return n > 0 && n <= MaxAfter
}

// IsDependent reports whether an item with this value waits for others. It is fast for most other items.
func IsDependent(value []byte) bool {
	if bytes.HasPrefix(value, []byte(`{"v":1,`)) {
		return false
	}
	s, _, _, _ := Decode(value)
	return s.Version == DependentVersion
}

// WithBackoff returns the state of a dependent item whose delivery a dead letter has blocked.
func (s State) WithBackoff() State {
	r := State{Version: DependentVersion, Slot: s.Slot, Backoffs: s.Backoffs + 1, Why: "waits for a dead letter"}
	r.SetDelay(min(minBlockedBackoff<<min(max(s.Backoffs, 0), 8), maxBlockedBackoff))
	return r
}

// WithoutBackoff returns the state of a dependent item that is to be retried now. It returns false if the item's own
// delay may still be running, which a new state would cancel.
func (s State) WithoutBackoff() (State, bool) {
	return State{Version: DependentVersion, Slot: s.Slot, At: time.Now().UnixMilli()}, s.Backoffs > 0 || s.Delay == 0
}

// After returns the IDs of the items that a dependent item waits for; nil for any other item.
func (it *Item) After() []string {
	if it.after == nil {
		return nil
	}
	return it.after.refs
}

// trackDependencies updates the dependencies of an unindexed item from its new state.
func (b *Backlog) trackDependencies(it *Item, s State, l Label) {
	if s.Version != DependentVersion {
		b.untrackDependencies(it)
		return
	}
	if it.after == nil {
		it.after = &dependencies{refs: strings.Fields(l.After)}
		b.MaxDependencies = max(b.MaxDependencies, len(it.after.refs))
		for _, ref := range it.after.refs {
			if b.dependents[ref] == nil {
				b.dependents[ref] = map[*Item]struct{}{}
			}
			b.dependents[ref][it] = struct{}{}
		}
	}
	it.after.backingOff = s.Backoffs > 0
}

func (b *Backlog) untrackDependencies(it *Item) {
	if it.after == nil {
		return
	}
	for _, ref := range it.after.refs {
		delete(b.dependents[ref], it)
		if len(b.dependents[ref]) == 0 {
			delete(b.dependents, ref)
		}
	}
	it.after = nil
	if len(b.dependents) == 0 {
		b.MaxDependencies = 0
	}
}

// recheckDependents marks the dependents of an added or removed item as dirty. It clears their backoff, since this item
// may have been the dead letter that caused it.
func (b *Backlog) recheckDependents(ref string) {
	for dep := range b.dependents[ref] {
		if dep.Status == Requested {
			continue // the server decides, and the watch delivers the result
		}
		b.unindex(dep)
		if dep.after.backingOff {
			dep.Due = 0
		}
		b.dirty = append(b.dirty, dep)
	}
}

// hasPendingDependency reports whether one of the item's dependencies is still in the queue.
func (b *Backlog) hasPendingDependency(it *Item) bool {
	return slices.ContainsFunc(it.After(), func(ref string) bool { return b.Items[ref] != nil })
}

// DirectDependents returns the items that wait for the item ref itself, the oldest first.
func (b *Backlog) DirectDependents(ref string) (deps []*Item) {
	for dep := range b.dependents[ref] {
		deps = append(deps, dep)
	}
	slices.SortFunc(deps, compareAge)
	return deps
}

// Dependents returns all items that depend on the item ref, transitively. Each precedes its dependencies, so removing
// them in this order never unblocks a remaining one.
func (b *Backlog) Dependents(ref string) (all []*Item) {
	seen := map[*Item]bool{}
	var visit func(ref string)
	visit = func(ref string) {
		for _, dep := range b.DirectDependents(ref) {
			if !seen[dep] {
				seen[dep] = true
				visit(dep.Ref)
				all = append(all, dep)
			}
		}
	}
	visit(ref)
	return all
}

// BlockedBy returns the dependent items that wait for one of these dead letters.
func (b *Backlog) BlockedBy(dead []string) map[*Item]bool {
	blocked := map[*Item]bool{}
	for _, ref := range dead {
		for dep := range b.dependents[ref] {
			blocked[dep] = true
		}
	}
	return blocked
}

// HasDependents reports whether an item waits for the item ref.
func (b *Backlog) HasDependents(ref string) bool { return len(b.dependents[ref]) > 0 }
