package backlog

import (
	"slices"
	"time"
)

// A suspect is a possible poison item: it may crash the process that handles it. Each crash costs all items of that
// process an attempt, so a consumer holds a suspect in isolation.
const (
	SuspectDeaths = 2 // deaths of its consumers that make an item a suspect

	suspectStealDelay = time.Minute // how long a busy consumer defers to a suspect's preferred consumer
)

// Deaths returns how many consumers vanished while they had the item, up to SuspectDeaths.
func (it *Item) Deaths() int {
	if ownerVanished := it.Owner != "" && it.Status != Taken; ownerVanished {
		return min(int(it.deaths)+1, SuspectDeaths)
	}
	return int(it.deaths)
}

func (it *Item) isSuspect() bool { return it.Deaths() >= SuspectDeaths }

// countSuspect adds n to the suspects of the consumer that has the item, or has requested it.
func (b *Backlog) countSuspect(it *Item, n int) {
	switch {
	case !it.isSuspect():
	case it.Status == Requested:
		it.share.suspects += n
	case it.Status == Taken:
		b.Consumers[it.Owner].suspects += n
	}
}

// countHeld returns how many items s has or has requested, and how many of those are suspects.
func (b *Backlog) countHeld(s *Share) (items, suspects int) {
	if p := b.Consumers[s.ID]; p != nil {
		return s.Requested + p.Taken, s.suspects + p.suspects
	}
	return s.Requested, s.suspects
}

func (b *Backlog) holdsSuspect(s *Share) bool {
	_, suspects := b.countHeld(s)
	return s.Isolates && suspects > 0
}

// skipsSuspect reports whether s skips a suspect that prefers another consumer, so that at first only one consumer
// drains for it.
func (b *Backlog) skipsSuspect(s *Share, it *Item, waited time.Duration) bool {
	if !s.Isolates || !it.isSuspect() {
		return false
	}
	held, _ := b.countHeld(s)
	return held > 0 && waited < suspectStealDelay
}

// isolate returns those of the chosen items that s may request. It takes nothing from behind a suspect, since a
// consumer that is never empty could never take the suspect.
func (b *Backlog) isolate(s *Share, chosen []*Item) []*Item {
	first := slices.IndexFunc(chosen, (*Item).isSuspect)
	if !s.Isolates || first < 0 {
		return chosen
	}
	// Items that have had a turn since the suspect's last one wait too. Otherwise items that poll would starve it.
	suspect := chosen[first]
	ahead := slices.DeleteFunc(slices.Clone(chosen[:first]), func(it *Item) bool { return it.Mod != it.Rev && it.Mod > suspect.Mod })
	if held, _ := b.countHeld(s); len(ahead) == 0 && held == 0 {
		return []*Item{suspect}
	}
	return ahead
}

// Suspects returns how many items are suspects.
func (b *Backlog) Suspects() (n int) {
	for _, it := range b.Items {
		if it.isSuspect() {
			n++
		}
	}
	return n
}
