package recipes

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/utils/third_party/forked/golang/btree"
)

// maxRunLength bounds how many entries a change copies.
const maxRunLength = 64

// An indexEntry is a row in a group. Its position there is the encoded order, followed by the row's key.
type indexEntry[T any] struct {
	order string
	row   *decodedRow[T]
}

func (e indexEntry[T]) position() string { return e.order + e.row.key }

func (e indexEntry[T]) compare(o indexEntry[T]) int {
	if c := strings.Compare(e.order, o.order); c != 0 {
		return c
	}
	return strings.Compare(e.row.key, o.row.key)
}

func (e indexEntry[T]) compareToPosition(position string) int {
	if key, ok := strings.CutPrefix(position, e.order); ok {
		return strings.Compare(e.row.key, key)
	}
	return strings.Compare(e.order, position)
}

// An indexRun is a part of one group, so a page reads adjacent memory, and compares almost nothing.
type indexRun[T any] struct {
	start   string          // the encoded group, followed by a position that no entry precedes
	entries []indexEntry[T] // sorted; all precede the next run's start
	owner   *byte           // that of the only indexRuns that may change entries in place
}

// indexRuns are the entries of all groups of an index. No run is empty.
type indexRuns[T any] struct {
	tree  *btree.BTree[indexRun[T]]
	owner *byte // marks the runs that it shares with no clone
}

func newIndexRuns[T any]() indexRuns[T] {
	return indexRuns[T]{btree.New(treeDegree, func(a, b indexRun[T]) bool { return a.start < b.start }), new(byte)}
}

// clone returns a copy that shares all runs. Afterwards neither owns them.
func (x *indexRuns[T]) clone() indexRuns[T] {
	x.owner = new(byte)
	return indexRuns[T]{x.tree.Clone(), new(byte)}
}

// findRun returns the run in which a position is or belongs. That may be a new one.
func (x indexRuns[T]) findRun(group, position string) indexRun[T] {
	found := indexRun[T]{start: group}
	x.tree.DescendLessOrEqual(indexRun[T]{start: group + position}, func(run indexRun[T]) bool {
		if strings.HasPrefix(run.start, group) {
			found = run
		}
		return false
	})
	return found
}

// scan passes the entries from one position to before another to visit, until that returns false. Each slice ascends,
// also if their sequence descends.
func (x indexRuns[T]) scan(group, from, end string, reverse bool, visit func([]indexEntry[T]) bool) {
	first, last := indexRun[T]{start: group}, indexRun[T]{start: group + end}
	if from != "" {
		first = x.findRun(group, from)
	}
	visitRun := func(run indexRun[T]) bool {
		entries := run.entries
		if end != afterAllKeys {
			i, _ := slices.BinarySearchFunc(entries, end, indexEntry[T].compareToPosition)
			entries = entries[:i]
		}
		if from != "" {
			i, _ := slices.BinarySearchFunc(entries, from, indexEntry[T].compareToPosition)
			entries = entries[i:]
		}
		return visit(entries)
	}
	if reverse {
		x.tree.DescendLessOrEqual(last, func(run indexRun[T]) bool { return run.start >= first.start && visitRun(run) })
	} else {
		x.tree.AscendRange(first, last, visitRun)
	}
}

// An indexEdit adds an entry to a group, or removes one.
type indexEdit[T any] struct {
	group string
	indexEntry[T]
	delta int // 1 or -1
}

// compareEdits puts a removal before the addition that replaces it.
func compareEdits[T any](a, b indexEdit[T]) int {
	if c := strings.Compare(a.group, b.group); c != 0 {
		return c
	}
	return cmp.Or(a.compare(b.indexEntry), a.delta-b.delta)
}

// apply applies edits, and copies each run at most once. It returns false if an entry to remove is missing.
func (x indexRuns[T]) apply(edits []indexEdit[T]) bool {
	slices.SortFunc(edits, compareEdits)
	for len(edits) > 0 { // backwards, which fills the tree's nodes
		i := len(edits) - 1
		group := edits[i].group
		run := x.findRun(group, edits[i].position())
		for i > 0 && edits[i-1].group == group && edits[i-1].compareToPosition(run.start[len(group):]) >= 0 {
			i--
		}
		merge := mergeEdits[T]
		if run.owner == x.owner && len(edits)-i <= 2 {
			merge = editInPlace[T]
		}
		entries, ok := merge(run.entries, edits[i:])
		if !ok {
			return false
		}
		x.replaceRun(group, run.start, entries)
		edits = edits[:i]
	}
	return true
}

func mergeEdits[T any](entries []indexEntry[T], edits []indexEdit[T]) (merged []indexEntry[T], ok bool) {
	length := len(entries)
	for _, edit := range edits {
		length += edit.delta
	}
	merged = make([]indexEntry[T], 0, max(length, 0))
	for _, edit := range edits {
		i, found := slices.BinarySearchFunc(entries, edit.indexEntry, indexEntry[T].compare)
		merged, entries = append(merged, entries[:i]...), entries[i:]
		switch {
		case edit.delta > 0:
			merged = append(merged, edit.indexEntry)
		case found:
			entries = entries[1:]
		default:
			return nil, false
		}
	}
	return append(merged, entries...), true
}

// editInPlace is mergeEdits without a copy, for the removal and the addition of one changed row.
func editInPlace[T any](entries []indexEntry[T], edits []indexEdit[T]) ([]indexEntry[T], bool) {
	for _, edit := range edits {
		switch i, found := slices.BinarySearchFunc(entries, edit.indexEntry, indexEntry[T].compare); {
		case edit.delta > 0:
			entries = slices.Insert(entries, i, edit.indexEntry)
		case found:
			entries = slices.Delete(entries, i, i+1)
		default:
			return nil, false
		}
	}
	return entries, true
}

// replaceRun stores entries in as few runs of equal length as can hold them.
func (x indexRuns[T]) replaceRun(group, start string, entries []indexEntry[T]) {
	runs := (len(entries) + maxRunLength - 1) / maxRunLength
	if runs == 0 {
		x.tree.Delete(indexRun[T]{start: start})
		return
	}
	for n := runs; n > 1; n-- {
		cut := len(entries) - len(entries)/n
		x.tree.ReplaceOrInsert(indexRun[T]{group + entries[cut].position(), slices.Clone(entries[cut:]), x.owner})
		entries = entries[:cut]
	}
	if runs > 1 {
		entries = slices.Clone(entries) // frees the other runs' part of the array
	}
	x.tree.ReplaceOrInsert(indexRun[T]{start, entries, x.owner})
}
