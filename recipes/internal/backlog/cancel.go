package backlog

import "github.com/quorate/quorate/recipes/internal/session"

// Tombstone returns the state of a cancelled item. Versions that do not know Cancelled see an endless delay. So no
// consumer takes the item, and it still blocks its key and its dependent items.
func (s State) Tombstone() State {
	s.Version = Version
	s.Cancelled = true
	s.Why = "cancelled"
	s.Lasting(session.Longest)
	return s
}

// HandOutItem returns who works for s on the item id; nil unless s holds it. It hands out a prefetched item first.
func (b *Backlog) HandOutItem(s *Share, id string, hand func(*Item) Handed) Handed {
	it := b.Items[id]
	if it == nil || it.Status != Taken || it.share != s {
		return nil
	}
	if it.out == nil {
		s.Idle.Delete(it)
		s.Out++
		it.out = hand(it)
	}
	return it.out
}

// Abandoned returns snapshots of the tombstones that no live consumer holds.
func (b *Backlog) Abandoned() (items []*Item) {
	for id := range b.Tombstones {
		if it := b.Items[id]; it.Status != Taken {
			items = append(items, &Item{ID: it.ID, Rev: it.Rev, Mod: it.Mod, Value: it.Value})
		}
	}
	return items
}

func setMember(set map[string]struct{}, id string, member bool) {
	if member {
		set[id] = struct{}{}
	} else {
		delete(set, id)
	}
}
