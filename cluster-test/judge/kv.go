package judge

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on keys and values. Name is the key, N the store's
// revision in the answer. No value is written twice.
const (
	Get    = "get"    // Item was found, written at the revision Fence; both empty: there was none
	Put    = "put"    // of Item
	Delete = "delete" // Live: there was something to delete
	Swap   = "swap"   // puts Item if the value is Items[0], "" for none; Live: it was
	Txn    = "txn"    // puts Item, also as the value of the keys in Items
)

// KV judges the store that all else is built on, and its watches.
//
// It demands:
//   - Reads and writes of each key are strictly serializable, as github.com/anishathalye/porcupine
//     checks.
//   - An acknowledged write is never lost.
//   - A watch sees every event once, in order, and the events of one revision together. That also
//     holds when it begins in the past, or resumes.
func KV(h []history.Op) Verdict {
	v := newVerdict(h)
	var ops []history.Op
	for _, o := range h {
		switch o.Kind {
		case Get, Put, Delete, Swap, Txn:
			v.count(o)
			ops = append(ops, o)
		case cameBack:
			ops = append(ops, o)
		}
	}
	p := v.watches(h)
	v.remembered(ops, p)
	v.linearizable(ops, p)
	v.inherited(ops, choose(h, func(o history.Op) bool { return o.Kind == Whole }))
	return *v
}

// inherited: after a loss, a key has a value that it can have had in the state that came back, or a later one.
func (v *Verdict) inherited(ops, wholes []history.Op) {
	const rule = "a key comes back with the value that it had"
	values := map[string][]string{}
	for _, o := range ops {
		if o.Kind == cameBack {
			values[o.Name] = slices.Clone(o.Items)
		}
	}
	for _, o := range ops {
		for _, key := range append([]string{o.Name}, also(o)...) {
			if fates[o.Kind].write && values[key] != nil {
				values[key] = append(values[key], o.Item)
			}
		}
	}
	for _, o := range ops {
		read := o.Kind == Get && o.Result == history.OK
		if read && values[o.Name] != nil && !slices.Contains(values[o.Name], o.Item) {
			v.broken(rule, "%v, not one of %q", o, values[o.Name])
		}
	}
	for _, o := range wholes {
		found := map[string]string{}
		for _, e := range o.Items {
			_, key, value := parseEvent(e)
			found[key] = value
		}
		o.Items = nil
		for _, key := range slices.Sorted(maps.Keys(values)) {
			if !slices.Contains(values[key], found[key]) {
				v.broken(rule, "%s is %q in %v, not one of %q", key, found[key], o, values[key])
			}
		}
	}
}

// linearizable: each key behaves as if one thing were done to it at a time, each
// between its call and its return, with revisions that only grow.
func (v *Verdict) linearizable(ops []history.Op, p past) {
	keys := map[string][]porcupine.Operation{}
	for _, o := range ops {
		if end, ok := p.close(&o); ok {
			for _, key := range append([]string{o.Name}, also(o)...) {
				keys[key] = append(keys[key], porcupine.Operation{Input: o, Call: o.Call, Return: end})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		const patience = 20 * time.Second
		result, info := porcupine.CheckOperationsVerbose(register, keys[key], patience)
		switch result {
		case porcupine.Illegal:
			v.broken("reads and writes of a key are strictly serializable", "%s: %v fits nowhere among %d operations", key, misfit(keys[key], info), len(keys[key]))
		case porcupine.Unknown:
			v.Counts["keys that took too long to judge"]++
		}
	}
	v.Counts["keys"] = len(keys)
}

// also are the other keys that o writes.
func also(o history.Op) []string {
	if o.Kind == Txn {
		return o.Items
	}
	return nil
}

// close says when an operation was over by which the key may have changed, or that
// it does not matter. What its caller does not know, watches may: its value at a
// revision, or that it never came.
func (p past) close(o *history.Op) (end int64, matters bool) {
	switch {
	case o.Result == history.OK:
		return o.Return, true
	case o.Kind == Get || o.Result == history.No:
		return 0, false
	case o.Kind == Delete: // has no mark of its own
		return math.MaxInt64, true
	}
	if at, ok := p.written[o.Item]; ok {
		o.N, o.Live = at, true
		return max(o.Call, p.seen[at]), true
	}
	return math.MaxInt64, o.Call < p.whole
}

// writes says of an operation with an answer whether it changed its key.
func writes(o history.Op) bool {
	return o.Kind == Put || o.Kind == Txn || ((o.Kind == Delete || o.Kind == Swap) && o.Live)
}

// A cell is what is known of a key's value at one instant.
type cell struct {
	value string // "" if there is none
	wrote int64  // the revision at which it was written; 0 if that is not known
	rev   int64  // the store had reached it
}

// unread is the value of a key that has come back, until an operation shows or changes it.
const unread = "?"

// assume returns the value that an unread key must have had for the answer of o.
func assume(o history.Op) string {
	switch {
	case o.Kind == Get:
		return o.Item
	case o.Kind == Delete && !o.Live:
		return ""
	case o.Kind == Swap && o.Live:
		return o.Items[0]
	}
	return unread
}

// register is one key. An operation without a revision is one without an answer.
var register = porcupine.Model{
	Init: func() any { return cell{} },
	Step: func(state, input, _ any) (bool, any) {
		c, o := state.(cell), input.(history.Op)
		if o.Kind == cameBack {
			return true, cell{value: unread}
		}
		if c.value == unread {
			c.value = assume(o)
		}
		known := o.N != 0
		if known && o.N < c.rev {
			return false, c
		}
		c.rev = max(c.rev, o.N)
		if known && o.N == state.(cell).rev && writes(o) {
			return false, c // each write has a revision of its own
		}
		changes, value := true, o.Item
		switch o.Kind {
		case Get:
			same := o.Item == c.value && (c.wrote == 0 || c.wrote == o.Fence)
			c.wrote = o.Fence
			return same, c
		case Delete:
			changes, value = c.value != "", ""
		case Swap:
			changes = c.value == o.Items[0]
		}
		switch {
		case known && changes != writes(o):
			return false, c
		case !changes:
			return true, c
		case value == "":
			return true, cell{rev: c.rev}
		}
		return true, cell{value, o.N, c.rev}
	},
}

// misfit is the first operation that the longest order that was found leaves out.
func misfit(ops []porcupine.Operation, info porcupine.LinearizationInfo) history.Op {
	fits := map[string]bool{}
	most := 0
	for _, order := range info.PartialLinearizationsOperations()[0] {
		if len(order) <= most {
			continue
		}
		most = len(order)
		clear(fits)
		for _, o := range order {
			fits[o.Input.(history.Op).String()] = true
		}
	}
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	for _, o := range ops {
		if !fits[o.Input.(history.Op).String()] {
			return o.Input.(history.Op)
		}
	}
	return history.Op{}
}
