package judge

import (
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of views and reconcilers. Items are rows, as [RowItem] formats them. A call of a reconciler that
// holds a lock is also recorded as a [Lead].
const (
	RowWrite       = "row write"   // a transaction gives the row Name the unique value Item, or deletes it if that is empty
	ViewRead       = "view"        // Items: all rows of a View
	CachedViewRead = "cached view" // Items: all rows of a CachedView; Live: it was not marked as stale; N: when its disk was empty, or 0
	RowCall        = "row call"    // the reconciler Client calls one of its functions for the row Name
	FollowerEnd    = "follower"    // a watch or a reconciler has returned
	FinalRows      = "final rows"  // Items: what a transaction lists, once nobody writes
	FinalWork      = "final work"  // Items: what the follower Name has made of its process's last FinalRows
)

const (
	ruleViewCurrent   = "View has every acknowledged write"
	ruleCachedViewOwn = "CachedView has its client's own writes, or says that it is stale"
	ruleNewMember     = "no read shows less than the cluster had before this member joined"
	ruleViewWritten   = "a view has only what was written"
	ruleCallsSerial   = "a reconciler's calls for a key never overlap"
	ruleSharedSerial  = "with Among, the calls of different machines never overlap"
	ruleWorkMatches   = "the work matches the rows in the end"
)

// RowItem is an element of Items.
func RowItem(key, value string) string { return key + "=" + value }

// Views checks the views and reconcilers of one table.
//
// It requires:
//   - No view shows a value or a deletion that an earlier acknowledged write has replaced. For a cached view, only the
//     writes of its own process count. Reconcilers put back the values that they got, so an undone edit shows here too.
//   - Not even a stale view lacks a write that was acknowledged before its machine got an empty disk.
//   - No calls for a key overlap: in one reconciler, and among the holders of its lock.
//   - In the end, each reconciler's work and the sum of each watch's changes equal the table.
func Views(h []history.Op) Verdict {
	v := newVerdict(h)
	cached := map[string][]history.Op{} // by process
	var processes []string
	for _, o := range h {
		if o.Kind == RowWrite || o.Kind == ViewRead {
			v.count(o)
		}
		if o.Kind == CachedViewRead && o.Result == history.OK && o.Live {
			if cached[o.Process] == nil {
				processes = append(processes, o.Process)
			}
			cached[o.Process] = append(cached[o.Process], o)
			v.Counts["fresh cached views"]++
		}
	}
	byEmptyAt := map[int64][]history.Op{}
	for _, o := range filter(h, func(o history.Op) bool { return o.Kind == CachedViewRead && o.Result == history.OK && o.N > 0 }) {
		byEmptyAt[o.N] = append(byEmptyAt[o.N], o)
	}
	views := filter(h, func(o history.Op) bool { return o.Kind == ViewRead && o.Result == history.OK })
	_, writes := groupByName(h, func(o history.Op) bool { return o.Kind == RowWrite && o.Result != history.No })
	_, putBacks := groupByName(h, func(o history.Op) bool { return o.Kind == Lead })
	for _, key := range rowKeysOf(h) {
		row := rowHistory{v: v, key: key, writes: writes[key], putBacks: putBacks[key]}
		acknowledged := filter(row.writes, func(o history.Op) bool { return o.Result == history.OK })
		row.checkReads(ruleViewCurrent, views, acknowledged)
		for _, at := range slices.Sorted(maps.Keys(byEmptyAt)) {
			row.checkReads(ruleNewMember, byEmptyAt[at], filter(acknowledged, func(o history.Op) bool { return o.Return < at }))
		}
		for _, process := range processes {
			row.checkReads(ruleCachedViewOwn, cached[process], filter(acknowledged, func(o history.Op) bool { return o.Process == process }))
		}
	}
	v.checkCallbackOverlap(h, ruleSharedSerial)
	v.checkRowCalls(h)
	v.checkFinalWork(h)
	return *v
}

func rowKeysOf(h []history.Op) []string {
	var keys []string
	add := func(key string) {
		if i, found := slices.BinarySearch(keys, key); !found {
			keys = slices.Insert(keys, i, key)
		}
	}
	for _, o := range h {
		switch o.Kind {
		case RowWrite:
			add(o.Name)
		case ViewRead, CachedViewRead:
			for _, item := range o.Items {
				key, _, _ := strings.Cut(item, "=")
				add(key)
			}
		}
	}
	return keys
}

type rowHistory struct {
	v        *Verdict
	key      string
	writes   []history.Op // that may have taken effect
	putBacks []history.Op // the calls of reconcilers that write the row
}

// checkReads checks that each read shows a write which no earlier one of required has replaced.
func (r rowHistory) checkReads(rule string, reads, required []history.Op) {
	byValue := map[string][]history.Op{"": {{Result: history.OK, Call: -1, Return: -1}}} // the row is absent at first
	for _, w := range r.writes {
		byValue[w.Item] = append(byValue[w.Item], w)
	}
	var newest history.Op // of the required writes that precede the read, the last to begin
	forEachInCallOrder(reads, required, func(read history.Op, ended []history.Op) {
		for _, w := range ended {
			if w.Call > newest.Call {
				newest = w
			}
		}
		sources := filter(byValue[r.valueIn(read)], func(w history.Op) bool { return w.Call <= read.Return })
		mayBeLatest := func(w history.Op) bool { return newest.Kind == "" || w.Result != history.OK || w.Return >= newest.Call }
		switch {
		case len(sources) == 0:
			r.blame(ruleViewWritten, "%s in %v", r.key, read)
		case !slices.ContainsFunc(sources, mayBeLatest):
			r.blame(rule, "%v lacks %v", read, newest)
		}
	})
}

func (r rowHistory) valueIn(read history.Op) string {
	for _, item := range read.Items {
		if value, found := strings.CutPrefix(item, RowItem(r.key, "")); found {
			return value
		}
	}
	return ""
}

// blame records a violation that any writer of the row may have caused, since each builds on what it has read.
func (r rowHistory) blame(rule, format string, args ...any) {
	r.v.addViolation(rule, format, args...)
	last := &r.v.Violations[len(r.v.Violations)-1]
	last.ops = slices.Concat(last.ops, r.writes, r.putBacks)
}

func (v *Verdict) checkRowCalls(h []history.Op) {
	type task struct {
		process, key string
		reconciler   int
	}
	last := map[task]history.Op{}
	forEachInCallOrder(filter(h, func(o history.Op) bool { return o.Kind == RowCall }), nil, func(o history.Op, _ []history.Op) {
		v.Counts["calls of reconcilers"]++
		who := task{o.Process, o.Name, o.Client}
		if before, ok := last[who]; ok && o.Call < before.End() {
			v.addViolation(ruleCallsSerial, "%v, during %v", o, before)
		}
		last[who] = o
	})
}

func (v *Verdict) checkFinalWork(h []history.Op) {
	rows := map[string]history.Op{} // by process
	for _, o := range h {
		if o.Kind == FinalRows {
			rows[o.Process] = o
		}
	}
	for _, o := range filter(h, func(o history.Op) bool { return o.Kind == FinalWork }) {
		v.Counts["results compared with the rows"]++
		if !slices.Equal(o.Items, rows[o.Process].Items) {
			v.addViolation(ruleWorkMatches, "%v, but there are %v", o, rows[o.Process])
		}
	}
}
