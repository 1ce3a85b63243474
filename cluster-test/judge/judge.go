// Package judge checks histories against the documented guarantees. Each checker is a pure function from a history to a
// [Verdict]. For each rule, the tests have a constructed history that violates it.
//
// A history is a list of [history.Op]. The string constants of this package are the values of Op.Kind, and their
// comments define the other fields: "Live: X" means that Op.Live is true if X holds, and "OK: X" or "No: X" does the same
// for Op.Result. A write is indeterminate if its caller does not know whether it took effect.
//
// No checker relies on the order of lines. An operation takes effect at some instant between its Call and its Return, so
// one operation precedes another only if it returned before the other was called.
package judge

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// A Verdict is the result of a checker.
type Verdict struct {
	Operations int            // calls of the recipe that took effect
	Counts     map[string]int // statistics for the report
	Violations []Violation
	Missing    []string // events that the run lacks, without which the verdict is meaningless
}

// A Violation is a guarantee that did not hold.
type Violation struct {
	Rule string // in the words of the documentation
	Text string
	Op   history.Op // the first operation that Text names

	ops []history.Op // all operations that Text names
}

func (v Violation) String() string { return v.Rule + ": " + v.Text }

// NotRecovered records a call that failed although all faults had ended.
const NotRecovered = "unsettled"

// newVerdict returns a verdict with the results of the checks that apply to every recipe.
func newVerdict(h []history.Op) *Verdict {
	v := &Verdict{Counts: map[string]int{}}
	for _, o := range h {
		switch {
		case o.Kind == NotRecovered:
			v.addViolation("with all faults over everything goes on", "%v", o)
		case o.Result == history.Wrong:
			v.addViolation("every error is explained by a fault", "%v", o)
		}
	}
	return v
}

// addViolation records a violation of rule. It remembers the operations among args.
func (v *Verdict) addViolation(rule, format string, args ...any) {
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

// count adds the operation's result to the statistics.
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

// groupByName groups the operations that match f by their Name, and returns the names sorted.
func groupByName(h []history.Op, f func(history.Op) bool) (names []string, ops map[string][]history.Op) {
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

// forEachInCallOrder calls f for each of ops in the order of their calls. ended has the operations of past that returned
// before o was called and that no earlier call of f has received, in the order of their returns.
func forEachInCallOrder(ops, past []history.Op, f func(o history.Op, ended []history.Op)) {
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
