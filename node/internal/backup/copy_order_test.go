package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/datadir"
)

// TestSearchCopies tries each sequence of six events: a new snapshot, a member that takes over with an earlier one,
// a restart, and a rollback with or without the clock.
func TestSearchCopies(t *testing.T) {
	const keep = 2
	type world struct {
		o            copyOrder
		node         string
		last, newest datadir.Snapshot
		mustStay     []datadir.Snapshot
	}
	var try func(w world, s datadir.Snapshot, left int)
	try = func(w world, s datadir.Snapshot, left int) {
		o := w.o.with(s, w.node)
		gone := o.surplus(keep)
		w.o = slices.DeleteFunc(slices.Clone(o), func(c orderedCopy) bool { return slices.Contains(gone, c) })
		for _, must := range append([]datadir.Snapshot{s, w.newest, w.last}, w.mustStay...) {
			if !slices.ContainsFunc(w.o, func(c orderedCopy) bool { return c.Snapshot == must }) {
				t.Fatalf("%v is deleted from %v", must, o)
			}
		}
		if len(w.o) > keep+1+len(w.mustStay) {
			t.Fatalf("too many stay after %d rollbacks: %v", len(w.mustStay), w.o)
		}
		if left == 0 {
			return
		}
		w.last = s
		moved := func(revisions int64, hours time.Duration) datadir.Snapshot { // names are unique
			return datadir.Snapshot{Revision: w.newest.Revision + revisions<<left, At: w.newest.At.Add(hours * time.Hour)}
		}
		try(w, s, left-1)
		next := w
		next.node += "+"
		try(next, moved(-1, -1), left-1)
		next = w
		next.newest = moved(1, 1)
		try(next, next.newest, left-1)
		next.mustStay = append(slices.Clip(w.mustStay), w.newest)
		for _, hours := range []time.Duration{-5, 1} {
			next.newest = moved(-3, hours)
			try(next, next.newest, left-1)
			next.node += "+" // with a right clock, another member may make that copy
		}
	}
	first := datadir.Snapshot{Revision: 1000, At: time.Unix(1_800_000_000, 0)}
	try(world{last: first, newest: first}, first, 6)
}
