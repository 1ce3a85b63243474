// Package judge checks histories against the documented guarantees. The checkers are pure: a
// history in, what is wrong with it out. Each rule is shown a history that breaks it, made by hand,
// in the tests.
//
// Nothing here trusts the order of lines. An operation took effect at some
// instant between its Call and its Return, so of two operations one was before
// the other only if it returned before the other was called.
package judge

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// A Verdict is what a judge found.
type Verdict struct {
	Operations int            // calls of the recipe that took effect
	Counts     map[string]int // what else there was to see, for people
	Violations []Violation
	Missing    []string // what did not happen and should have, for the verdict to mean something
}

// A Violation is a promise that was broken.
type Violation struct {
	Rule string // in the words of the documentation
	Text string
	Op   history.Op // the first that Text names

	ops []history.Op // all that it names
}

func (v Violation) String() string { return v.Rule + ": " + v.Text }

// Unsettled is the kind of what failed although all faults were over.
const Unsettled = "unsettled"

// newVerdict begins with the checks that apply to every recipe.
func newVerdict(h []history.Op) *Verdict {
	v := &Verdict{Counts: map[string]int{}}
	for _, o := range h {
		switch {
		case o.Kind == Unsettled:
			v.broken("with all faults over everything goes on", "%v", o)
		case o.Result == history.Wrong:
			v.broken("every error is explained by a fault", "%v", o)
		}
	}
	return v
}

func (v *Verdict) broken(rule, format string, args ...any) {
	b := Violation{Rule: rule, Text: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		switch o := arg.(type) {
		case history.Op:
			b.ops = append(b.ops, o)
		case []history.Op:
			b.ops = append(b.ops, o...)
		}
	}
	if len(b.ops) > 0 {
		b.Op = b.ops[0]
	}
	v.Violations = append(v.Violations, b)
}

// count notes how an operation ended, and that it took effect.
func (v *Verdict) count(o history.Op) {
	switch o.Result {
	case history.OK:
		v.Operations++
	case history.Wrong:
	case "":
		v.Counts[o.Kind+" cut short"]++
	default:
		v.Counts[o.Kind+" "+string(o.Result)]++
	}
}

// byName groups what f chooses by the name of the lock or queue it is about, the
// names in order.
func byName(h []history.Op, f func(history.Op) bool) (names []string, ops map[string][]history.Op) {
	ops = map[string][]history.Op{}
	for _, o := range h {
		if f(o) {
			if ops[o.Name] == nil {
				names = append(names, o.Name)
			}
			ops[o.Name] = append(ops[o.Name], o)
		}
	}
	slices.Sort(names)
	return names, ops
}

// before calls f for each op in the order of their calls, with all that had
// surely ended by then: those that returned before it was called. It hands out
// each of those once, in the order of their ends.
func before(ops, past []history.Op, f func(o history.Op, ended []history.Op)) {
	ops, past = slices.Clone(ops), slices.Clone(past)
	slices.SortFunc(ops, func(a, b history.Op) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(past, func(a, b history.Op) int { return cmp.Compare(a.End(), b.End()) })
	for _, o := range ops {
		n := 0
		for n < len(past) && past[n].End() < o.Call {
			n++
		}
		f(o, past[:n])
		past = past[n:]
	}
}
