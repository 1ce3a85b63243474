package backlog

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// A follower is an item that waits for others (ItemOptions.After). Its state has the version FollowerVersion, so builds
// that would begin it too early leave it alone. Its first delivery shows that the others are done, and a done item
// never comes back. From then on it is an item like any other.
//
// A backlog holds a follower back while one of the others is in the queue. It does not know the dead letters, so the
// server decides when a consumer asks for the follower.
const (
	FollowerVersion = 2
	MostAfter       = 50 // items that one follower waits for

	firstRest   = 10 * time.Second
	longestRest = 5 * time.Minute
)

// following is what a backlog keeps about a follower.
type following struct {
	ids     []string
	resting bool // its delay is a rest, not the delay of its enqueue
}

// refForm matches the IDs of NewID, and those of earlier builds.
var refForm = regexp.MustCompile(`^((m|[ht][0-9a-f]{16})[0-9a-f]{14}d?-[0-9a-f]{12}|[0-9a-f]{16})-[0-9a-f]{10}$`)

// IsRef reports whether id has the form of an item's ID.
func IsRef(id string) bool { return refForm.MatchString(id) }

// understood reports whether this build may work on an item with this state and label.
func understood(s State, l Label) bool {
	if s.Version != FollowerVersion {
		return true
	}
	n := len(strings.Fields(l.After))
	return n > 0 && n <= MostAfter
}

// Rested returns the state of a follower that the server has refused to deliver.
func (s State) Rested() State {
	r := State{Version: FollowerVersion, Slot: s.Slot, Rests: s.Rests + 1, Why: "waits for a dead letter"}
	r.Lasting(min(firstRest<<min(max(s.Rests, 0), 8), longestRest))
	return r
}

// Woken returns the state of a follower that is to be tried now. It returns false if the delay of
// its enqueue may still last: a new state would end that delay.
func (s State) Woken() (State, bool) {
	return State{Version: FollowerVersion, Slot: s.Slot, At: time.Now().UnixMilli()}, s.Rests > 0 || s.Delay == 0
}

// After returns the IDs of the items that a follower waits for; nil for any other item.
func (it *Item) After() []string {
	if it.after == nil {
		return nil
	}
	return it.after.ids
}

// follow notes what a lifted item waits for, by its new state.
func (b *Backlog) follow(it *Item, s State, l Label) {
	if s.Version != FollowerVersion {
		b.unfollow(it)
		return
	}
	if it.after == nil {
		it.after = &following{ids: strings.Fields(l.After)}
		b.Widest = max(b.Widest, len(it.after.ids))
		for _, id := range it.after.ids {
			if b.followers[id] == nil {
				b.followers[id] = map[*Item]struct{}{}
			}
			b.followers[id][it] = struct{}{}
		}
	}
	it.after.resting = s.Rests > 0
}

func (b *Backlog) unfollow(it *Item) {
	if it.after == nil {
		return
	}
	for _, id := range it.after.ids {
		delete(b.followers[id], it)
		if len(b.followers[id]) == 0 {
			delete(b.followers, id)
		}
	}
	it.after = nil
	if len(b.followers) == 0 {
		b.Widest = 0
	}
}

// recheckFollowers checks again the followers of an item that has come or gone. Their rest ends, because the dead
// letter that caused it may have been this item.
func (b *Backlog) recheckFollowers(id string) {
	for f := range b.followers[id] {
		if f.Status == Asked {
			continue // the server decides, and the copy will show how
		}
		b.lift(f)
		if f.after.resting {
			f.Due = 0
		}
		b.loose = append(b.loose, f)
	}
}

// waits reports whether an item that must be done before it is still in the queue.
func (b *Backlog) waits(it *Item) bool {
	return slices.ContainsFunc(it.After(), func(id string) bool { return b.Items[id] != nil })
}

// Followers returns the items that wait for the item id itself, the oldest first.
func (b *Backlog) Followers(id string) (fs []*Item) {
	for f := range b.followers[id] {
		fs = append(fs, f)
	}
	slices.SortFunc(fs, older)
	return fs
}

// Dependents returns all items that wait for the item id, also through others. Each item comes
// before the items that it waits for. So removing them in this order never lets a remaining one
// begin.
func (b *Backlog) Dependents(id string) (all []*Item) {
	seen := map[*Item]bool{}
	var visit func(id string)
	visit = func(id string) {
		for _, f := range b.Followers(id) {
			if !seen[f] {
				seen[f] = true
				visit(f.ID)
				all = append(all, f)
			}
		}
	}
	visit(id)
	return all
}

// Stuck returns the followers that wait for one of these dead letters.
func (b *Backlog) Stuck(dead []string) map[*Item]bool {
	stuck := map[*Item]bool{}
	for _, id := range dead {
		for f := range b.followers[id] {
			stuck[f] = true
		}
	}
	return stuck
}

// Awaited reports whether an item waits for the item id.
func (b *Backlog) Awaited(id string) bool { return len(b.followers[id]) > 0 }
