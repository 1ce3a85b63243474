package backlog

import "github.com/quorate/quorate/recipes/internal/session"

// Tombstone returns the state of a cancelled item. Versions that do not know Cancelled see an endless delay. So no
// consumer takes the item, and it still blocks its key and its dependent items.
func (s State) Tombstone() State {
	s.Version = Version
	s.Cancelled = true
	s.Why = "cancelled"
	s.SetDelay(session.MaxDuration)
	return s
}

// DispatchItem returns the delivery of the item ref; nil unless s holds it. It dispatches a prefetched item first.
func (b *Backlog) DispatchItem(s *Share, ref string, newDelivery func(*Item) Delivery) Delivery {
	it := b.Items[ref]
	if it == nil || it.Status != Taken || it.share != s {
		return nil
	}
	if it.delivery == nil {
		s.Prefetched.Delete(it)
		s.InFlight++
		it.delivery = newDelivery(it)
	}
	return it.delivery
}

// Abandoned returns snapshots of the tombstones that no live consumer holds.
func (b *Backlog) Abandoned() (items []*Item) {
	for ref := range b.Tombstones {
		if it := b.Items[ref]; it.Status != Taken {
			items = append(items, &Item{Ref: it.Ref, Rev: it.Rev, Mod: it.Mod, Value: it.Value})
		}
	}
	return items
}

func setMember(set map[string]struct{}, ref string, member bool) {
	if member {
		set[ref] = struct{}{}
	} else {
		delete(set, ref)
	}
}
