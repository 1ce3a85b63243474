package judge

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of watches on all keys. The events in Items are formatted by [Event].
const (
	Watch         = "watch"   // Client starts a watch at the revision N
	WatchResponse = "watched" // a response, whose last event has the revision N
	FullRead      = "whole"   // a read of all keys at the revision N
)

// Event formats a change of a key at a revision. An empty value means that the key was deleted.
func Event(revision int64, key, value string) string {
	return strings.TrimSpace(fmt.Sprint(revision, " ", key, " ", value))
}

func parseEvent(s string) (revision int64, key, value string) {
	at, rest, _ := strings.Cut(s, " ")
	key, value, _ = strings.Cut(rest, " ")
	revision, _ = strconv.ParseInt(at, 10, 64)
	return revision, key, value
}

// A watchLog is the union of what all watches saw.
type watchLog struct {
	events        map[int64]map[string]string // the values by revision and key
	seen          map[int64]int64             // when a revision was first seen
	written       map[string]int64            // the revisions by value
	since         int64                       // the first revision of the range that is completely known
	until         int64                       // the last revision of that range
	completeSince int64                       // every write that took effect after this time was seen
}

// A watchState is one watch, from its start revision to the last revision that it saw.
type watchState struct {
	start    history.Op
	from, to int64
	seen     map[int64]map[string]bool
}

const (
	ruleWatchComplete  = "a watch leaves out no event" // also one that begins in the past
	ruleRevisionAtomic = "the events of a revision come together"
)

// checkWatches compares each watch with what all watches saw.
func (v *Verdict) checkWatches(h []history.Op) watchLog {
	p := watchLog{events: map[int64]map[string]string{}, seen: map[int64]int64{}, written: map[string]int64{}}
	var all []*watchState
	last := map[string]*watchState{} // of each client
	for _, o := range h {
		client := fmt.Sprint(o.Process, " ", o.Client)
		switch o.Kind {
		case Watch:
			last[client] = &watchState{start: o, from: o.N, to: o.N - 1, seen: map[int64]map[string]bool{}}
			all = append(all, last[client])
		case WatchResponse:
			v.Counts["answers of watches"]++
			v.checkWatchResponse(p, last[client], o)
		}
	}
	revisions := slices.Sorted(maps.Keys(p.events))
	for _, w := range all {
		first, _ := slices.BinarySearch(revisions, w.from)
		for _, rev := range revisions[first:] {
			if rev > w.to {
				break
			}
			switch len(w.seen[rev]) {
			case len(p.events[rev]):
			case 0:
				v.addViolation(ruleWatchComplete, "revision %d is missing in %v, which saw all from there to %d", rev, w.start, w.to)
			default:
				v.addViolation(ruleRevisionAtomic, "revision %d came in part, in %v", rev, w.start)
			}
		}
	}
	p.findCompleteRange(all)
	for _, o := range h {
		if o.Kind == FullRead {
			v.checkFinalRead(p, revisions, o)
		}
	}
	return p
}

// checkWatchResponse checks that events arrive in order and once, and that one response has all events of a revision.
func (v *Verdict) checkWatchResponse(p watchLog, w *watchState, o history.Op) {
	before := w.to
	for _, e := range o.Items {
		rev, key, value := parseEvent(e)
		was, known := p.events[rev][key]
		switch {
		case w.seen[rev][key]:
			v.addViolation("a watch sees each event once", "%s comes again in %v", e, o)
		case rev < max(w.to, w.from):
			v.addViolation("a watch sees events in the order of their revisions", "%s comes after revision %d in %v", e, w.to, o)
		case rev == before:
			v.addViolation(ruleRevisionAtomic, "%s comes after another of its revision in %v", e, o)
		case known && was != value:
			v.addViolation("all watches see the same", "%s is %q in another watch than %v", e, was, o)
		}
		if p.events[rev] == nil {
			p.events[rev], p.seen[rev] = map[string]string{}, o.Return
		}
		if w.seen[rev] == nil {
			w.seen[rev] = map[string]bool{}
		}
		w.to, w.seen[rev][key], p.events[rev][key] = max(w.to, rev), true, value
		p.seen[rev] = min(p.seen[rev], o.Return)
		if value != "" {
			p.written[value] = rev
		}
	}
}

// findCompleteRange finds the longest range of revisions, ending at the last, that the watches cover without a gap.
func (p *watchLog) findCompleteRange(all []*watchState) {
	all = slices.DeleteFunc(all, func(w *watchState) bool { return w.to < w.from })
	slices.SortFunc(all, func(a, b *watchState) int { return cmp.Compare(a.from, b.from) })
	p.completeSince = math.MaxInt64
	for _, w := range all {
		if w.from > p.until+1 {
			p.since, p.completeSince = w.from, w.start.Return
		}
		p.until, p.completeSince = max(p.until, w.to), min(p.completeSince, w.start.Return)
	}
}

// checkWritesWatched checks that the watches saw each acknowledged write at the reported revision.
func (v *Verdict) checkWritesWatched(ops []history.Op, p watchLog) {
	for _, o := range ops {
		if o.Result != history.OK || !changedKey(o) || o.N < p.since || o.N > p.until {
			continue
		}
		for _, key := range append([]string{o.Name}, otherKeys(o)...) {
			if value, ok := p.events[o.N][key]; !ok || value != o.Item {
				v.addViolation("what is acknowledged is there for good", "no watch saw %v", o)
			}
		}
	}
}

// checkFinalRead checks that a final read matches the watched events, from the revision after which no event was missed.
func (v *Verdict) checkFinalRead(p watchLog, revisions []int64, o history.Op) {
	want := map[string]string{}
	first, _ := slices.BinarySearch(revisions, p.since)
	for _, rev := range revisions[first:] {
		if rev > o.N {
			break
		}
		for key, value := range p.events[rev] {
			want[key] = Event(rev, key, value)
			if value == "" {
				delete(want, key)
			}
		}
	}
	found := o.Items
	o.Items = nil // too many to print
	for _, e := range found {
		if rev, key, _ := parseEvent(e); rev >= p.since && want[key] != e {
			v.addViolation("in the end there is what was seen to happen", "%q is there, and was seen as %q, in %v", e, want[key], o)
		} else {
			delete(want, key)
		}
	}
	for _, e := range want {
		v.addViolation("in the end there is what was seen to happen", "%q is not there in %v", e, o)
	}
}
