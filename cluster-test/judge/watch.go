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

// The kinds of observations made by watches of all keys. An event in Items is one of Event.
const (
	Watch   = "watch"   // Client begins one, at the revision N
	Watched = "watched" // an answer to it, whose last event is of the revision N
	Whole   = "whole"   // all that is there at the revision N, by a read
)

// Event is a change of a key at a revision; the value "" says that it was deleted.
func Event(revision int64, key, value string) string {
	return strings.TrimSpace(fmt.Sprint(revision, " ", key, " ", value))
}

func parseEvent(s string) (revision int64, key, value string) {
	at, rest, _ := strings.Cut(s, " ")
	key, value, _ = strings.Cut(rest, " ")
	revision, _ = strconv.ParseInt(at, 10, 64)
	return revision, key, value
}

// A past is what all watches together saw.
type past struct {
	events  map[int64]map[string]string // the values by revision and key
	seen    map[int64]int64             // when a revision was first seen
	written map[string]int64            // the revisions by value
	since   int64                       // the revision from which on nothing is unknown
	until   int64                       // and up to which
	whole   int64                       // the time from which on all that took effect was seen
}

// A watching is one watch: from a revision to the last that it saw.
type watching struct {
	began    history.Op
	from, to int64
	saw      map[int64]map[string]bool
}

const (
	complete = "a watch leaves out no event" // also one that begins in the past
	together = "the events of a revision come together"
)

// watches judges each watch by what all of them saw.
func (v *Verdict) watches(h []history.Op) past {
	p := past{events: map[int64]map[string]string{}, seen: map[int64]int64{}, written: map[string]int64{}}
	var all []*watching
	last := map[string]*watching{} // of each client
	for _, o := range h {
		client := fmt.Sprint(o.Process, " ", o.Client)
		switch o.Kind {
		case Watch:
			last[client] = &watching{began: o, from: o.N, to: o.N - 1, saw: map[int64]map[string]bool{}}
			all = append(all, last[client])
		case Watched:
			v.Counts["answers of watches"]++
			v.answer(p, last[client], o)
		}
	}
	revisions := slices.Sorted(maps.Keys(p.events))
	for _, w := range all {
		first, _ := slices.BinarySearch(revisions, w.from)
		for _, rev := range revisions[first:] {
			if rev > w.to {
				break
			}
			switch len(w.saw[rev]) {
			case len(p.events[rev]):
			case 0:
				v.broken(complete, "revision %d is missing in %v, which saw all from there to %d", rev, w.began, w.to)
			default:
				v.broken(together, "revision %d came in part, in %v", rev, w.began)
			}
		}
	}
	p.reach(all)
	for _, o := range h {
		if o.Kind == Whole {
			v.end(p, revisions, o)
		}
	}
	return p
}

// answer: events come in order, once, and all of a revision in one answer.
func (v *Verdict) answer(p past, w *watching, o history.Op) {
	before := w.to
	for _, e := range o.Items {
		rev, key, value := parseEvent(e)
		was, known := p.events[rev][key]
		switch {
		case w.saw[rev][key]:
			v.broken("a watch sees each event once", "%s comes again in %v", e, o)
		case rev < max(w.to, w.from):
			v.broken("a watch sees events in the order of their revisions", "%s comes after revision %d in %v", e, w.to, o)
		case rev == before:
			v.broken(together, "%s comes after another of its revision in %v", e, o)
		case known && was != value:
			v.broken("all watches see the same", "%s is %q in another watch than %v", e, was, o)
		}
		if p.events[rev] == nil {
			p.events[rev], p.seen[rev] = map[string]string{}, o.Return
		}
		if w.saw[rev] == nil {
			w.saw[rev] = map[string]bool{}
		}
		w.to, w.saw[rev][key], p.events[rev][key] = max(w.to, rev), true, value
		p.seen[rev] = min(p.seen[rev], o.Return)
		if value != "" {
			p.written[value] = rev
		}
	}
}

// reach finds the longest span of revisions up to the last in which some watch
// missed none.
func (p *past) reach(all []*watching) {
	all = slices.DeleteFunc(all, func(w *watching) bool { return w.to < w.from })
	slices.SortFunc(all, func(a, b *watching) int { return cmp.Compare(a.from, b.from) })
	p.whole = math.MaxInt64
	for _, w := range all {
		if w.from > p.until+1 {
			p.since, p.whole = w.from, w.began.Return
		}
		p.until, p.whole = max(p.until, w.to), min(p.whole, w.began.Return)
	}
}

// remembered: each acknowledged write happened, at the reported revision.
func (v *Verdict) remembered(ops []history.Op, p past) {
	for _, o := range ops {
		if o.Result != history.OK || !writes(o) || o.N < p.since || o.N > p.until {
			continue
		}
		for _, key := range append([]string{o.Name}, also(o)...) {
			if value, ok := p.events[o.N][key]; !ok || value != o.Item {
				v.broken("what is acknowledged is there for good", "no watch saw %v", o)
			}
		}
	}
}

// end: the final reads match the watched events, from the revision after which no event was missed.
func (v *Verdict) end(p past, revisions []int64, o history.Op) {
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
	there := o.Items
	o.Items = nil // too many to print
	for _, e := range there {
		if rev, key, _ := parseEvent(e); rev >= p.since && want[key] != e {
			v.broken("in the end there is what was seen to happen", "%q is there, and was seen as %q, in %v", e, want[key], o)
		} else {
			delete(want, key)
		}
	}
	for _, e := range want {
		v.broken("in the end there is what was seen to happen", "%q is not there in %v", e, o)
	}
}
