package backlog

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// A Break is a request to the holder of an item, to take it from its handler. It names one delivery, so
// a request that arrives late concerns no other.
type Break struct {
	Ref   string
	Fence int64
}

// BreakKey returns the key of a request, below q/. Its value is empty.
func BreakKey(ref string, fence int64) string {
	return BreakPart + strconv.FormatInt(fence, 10) + "/" + ref
}

// applyBreak applies the creation or deletion of a key below BreakPart.
func (b *Backlog) applyBreak(part string, deleted bool) {
	number, ref, _ := strings.Cut(part, "/")
	fence, _ := strconv.ParseInt(number, 10, 64) // no delivery has the fence 0
	r := Break{ref, fence}
	b.Breaks = slices.DeleteFunc(b.Breaks, func(o Break) bool { return o == r })
	if !deleted {
		b.Breaks = append(b.Breaks, r)
	}
}

// FindDelivery returns the delivery of s that r names, or nil.
func (b *Backlog) FindDelivery(s *Share, r Break) Delivery {
	if it := b.Items[r.Ref]; it != nil && it.Mod == r.Fence && it.share == s {
		return it.delivery
	}
	return nil
}

// TakenItems returns up to n taken items, the longest taken first.
func (b *Backlog) TakenItems(n int) (items []*Item) {
	if b.Count[Taken] == 0 {
		return nil
	}
	for _, it := range b.Items {
		if it.Status == Taken {
			items = append(items, it)
		}
	}
	slices.SortFunc(items, func(x, y *Item) int { return cmp.Or(cmp.Compare(x.Mod, y.Mod), compareAge(x, y)) })
	return items[:min(n, len(items))]
}
