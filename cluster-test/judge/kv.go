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

// The operation kinds of keys and values. Name is the key, N the store's
// revision in the response. No value is written twice.
const (
	Get    = "get"    // Item was found, written at the revision Fence; both empty: there was none
	Put    = "put"    // of Item
	Delete = "delete" // Live: there was something to delete
	Swap   = "swap"   // puts Item if the value is Items[0], "" for none; Live: the comparison succeeded
	Txn    = "txn"    // puts Item, also as the value of the keys in Items
)

// KV checks the store that all else is built on, and its watches.
//
// It requires:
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
		case recoveredValue:
			ops = append(ops, o)
		}
	}
	p := v.checkWatches(h)
	v.checkWritesWatched(ops, p)
	v.checkLinearizable(ops, p)
	v.checkRecoveredValues(ops, filter(h, func(o history.Op) bool { return o.Kind == FullRead }))
	return *v
}

// checkRecoveredValues checks that after a loss each key has a value of the recovered state, or a later value.
func (v *Verdict) checkRecoveredValues(ops, fullReads []history.Op) {
	const rule = "a key comes back with the value that it had"
	values := map[string][]string{}
	for _, o := range ops {
		if o.Kind == recoveredValue {
			values[o.Name] = slices.Clone(o.Items)
		}
	}
	for _, o := range ops {
		for _, key := range append([]string{o.Name}, otherKeys(o)...) {
			if lossEffects[o.Kind].write && values[key] != nil {
				values[key] = append(values[key], o.Item)
			}
		}
	}
	for _, o := range ops {
		read := o.Kind == Get && o.Result == history.OK
		if read && values[o.Name] != nil && !slices.Contains(values[o.Name], o.Item) {
			v.addViolation(rule, "%v, not one of %q", o, values[o.Name])
		}
	}
	for _, o := range fullReads {
		found := map[string]string{}
		for _, e := range o.Items {
			_, key, value := parseEvent(e)
			found[key] = value
		}
		o.Items = nil
		for _, key := range slices.Sorted(maps.Keys(values)) {
			if !slices.Contains(values[key], found[key]) {
				v.addViolation(rule, "%s is %q in %v, not one of %q", key, found[key], o, values[key])
			}
		}
	}
}

// checkLinearizable checks that the operations on each key are linearizable, and that revisions only grow.
func (v *Verdict) checkLinearizable(ops []history.Op, p watchLog) {
	keys := map[string][]porcupine.Operation{}
	for _, o := range ops {
		if end, ok := p.resolveEnd(&o); ok {
			for _, key := range append([]string{o.Name}, otherKeys(o)...) {
				keys[key] = append(keys[key], porcupine.Operation{Input: o, Call: o.Call, Return: end})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		const timeout = 20 * time.Second
		result, info := porcupine.CheckOperationsVerbose(registerModel, keys[key], timeout)
		switch result {
		case porcupine.Illegal:
			v.addViolation("reads and writes of a key are strictly serializable", "%s: %v fits nowhere among %d operations",
				key, firstUnlinearized(keys[key], info), len(keys[key]))
		case porcupine.Unknown:
			v.Counts["keys that took too long to judge"]++
		}
	}
	v.Counts["keys"] = len(keys)
}

// otherKeys returns the keys that o writes besides o.Name.
func otherKeys(o history.Op) []string {
	if o.Kind == Txn {
		return o.Items
	}
	return nil
}

// resolveEnd returns the latest time at which o can have taken effect, and whether o matters for linearizability. For an
// indeterminate write it consults the watches, which saw either its revision or that it never happened.
func (p watchLog) resolveEnd(o *history.Op) (end int64, matters bool) {
	switch {
	case o.Result == history.OK:
		return o.Return, true
	case o.Kind == Get || o.Result == history.No:
		return 0, false
	case o.Kind == Delete: // has no unique value to look up
		return math.MaxInt64, true
	}
	if at, ok := p.written[o.Item]; ok {
		o.N, o.Live = at, true
		return max(o.Call, p.seen[at]), true
	}
	return math.MaxInt64, o.Call < p.completeSince
}

// changedKey reports whether an acknowledged operation changed its key.
func changedKey(o history.Op) bool {
	return o.Kind == Put || o.Kind == Txn || ((o.Kind == Delete || o.Kind == Swap) && o.Live)
}

// A keyState is what is known of a key's value at one instant.
type keyState struct {
	value  string // "" if there is none
	modRev int64  // the revision at which it was written; 0 if that is not known
	rev    int64  // a lower bound of the store's revision
}

// unknownValue is the value of a key after a loss, until an operation reads or changes it.
const unknownValue = "?"

// inferValue returns the value that a key must have had, given the response to o.
func inferValue(o history.Op) string {
	switch {
	case o.Kind == Get:
		return o.Item
	case o.Kind == Delete && !o.Live:
		return ""
	case o.Kind == Swap && o.Live:
		return o.Items[0]
	}
	return unknownValue
}

// registerModel models one key. An operation without a revision is indeterminate.
var registerModel = porcupine.Model{
	Init: func() any { return keyState{} },
	Step: func(state, input, _ any) (bool, any) {
		c, o := state.(keyState), input.(history.Op)
		if o.Kind == recoveredValue {
			return true, keyState{value: unknownValue}
		}
		if c.value == unknownValue {
			c.value = inferValue(o)
		}
		known := o.N != 0
		if known && o.N < c.rev {
			return false, c
		}
		c.rev = max(c.rev, o.N)
		if known && o.N == state.(keyState).rev && changedKey(o) {
			return false, c // each write has a revision of its own
		}
		changes, value := true, o.Item
		switch o.Kind {
		case Get:
			same := o.Item == c.value && (c.modRev == 0 || c.modRev == o.Fence)
			c.modRev = o.Fence
			return same, c
		case Delete:
			changes, value = c.value != "", ""
		case Swap:
			changes = c.value == o.Items[0]
		}
		switch {
		case known && changes != changedKey(o):
			return false, c
		case !changes:
			return true, c
		case value == "":
			return true, keyState{rev: c.rev}
		}
		return true, keyState{value, o.N, c.rev}
	},
}

// firstUnlinearized returns the first operation that the longest partial linearization omits.
func firstUnlinearized(ops []porcupine.Operation, info porcupine.LinearizationInfo) history.Op {
	fits := map[string]bool{}
	longest := 0
	for _, order := range info.PartialLinearizationsOperations()[0] {
		if len(order) <= longest {
			continue
		}
		longest = len(order)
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
