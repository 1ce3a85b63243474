package node

import "slices"

// eventsKept is how many events of each kind a node keeps for late readers.
const eventsKept = 1024

type numbered struct {
	n uint64 // from 1
	Event
}

// An eventRing keeps the last events that were added.
type eventRing struct {
	events    [eventsKept]numbered
	added     uint64
	forgotten uint64 // the number of the last dropped event; 0 if none was dropped
}

func (r *eventRing) add(n uint64, e Event) {
	at := &r.events[r.added%eventsKept]
	r.forgotten = at.n
	*at = numbered{n, e}
	r.added++
}

// after appends the events after pos to batch, the newest first.
func (r *eventRing) after(pos uint64, batch []numbered) []numbered {
	for i := r.added; i > 0 && r.added-i < eventsKept; i-- {
		e := r.events[(i-1)%eventsKept]
		if e.n <= pos {
			break
		}
		batch = append(batch, e)
	}
	return batch
}

// frequent are the events that must not push out the rare ones.
var frequent = holdEvents("_acquired", "_released")

func (l *eventLog) ringOf(e Event) *eventRing {
	if slices.Contains(frequent, e.Type) {
		return &l.often
	}
	return &l.rare
}
