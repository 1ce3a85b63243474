package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of derived outputs. Client identifies one call of Derive in its process.
const (
	PairWrite     = "pair write"     // a transaction raises the serial number to N, and writes or deletes a row of both tables
	DerivedRows   = "derived rows"   // Items: the rows of an applied output, each as KEY=LEFT/RIGHT
	DerivedSerial = "derived serial" // N: the serial number of an applied output. Live: it must have all that was acknowledged before Call
)

const (
	ruleOutputAtomic    = "no output shows half a transaction"
	ruleOutputMonotonic = "an output never goes back"
	ruleOutputCurrent   = "the first output has every acknowledged write"
)

// PairItem is an element of Items.
func PairItem(key, left, right string) string { return RowItem(key, left+"/"+right) }

// Derivations checks the outputs that Derive makes of two tables, which are always written together.
//
// It requires:
//   - Each output has the same rows of both tables.
//   - The outputs of one call of Derive never go back. Unless that may start stale, its first one is current.
//   - In the end, each output has the rows of the tables.
func Derivations(h []history.Op) Verdict {
	v := newVerdict(h)
	for _, o := range h {
		if o.Kind == PairWrite {
			v.count(o)
		}
		if o.Kind == DerivedRows && slices.ContainsFunc(o.Items, isHalfPair) {
			v.addViolation(ruleOutputAtomic, "%v", o)
		}
	}
	type derivation struct {
		process string
		client  int
	}
	last := map[derivation]history.Op{}
	var newest history.Op // of the acknowledged writes
	outputs := filter(h, func(o history.Op) bool { return o.Kind == DerivedSerial })
	writes := filter(h, func(o history.Op) bool { return o.Kind == PairWrite && o.Result == history.OK })
	forEachInCallOrder(outputs, writes, func(o history.Op, ended []history.Op) {
		v.Counts["outputs"]++
		for _, w := range ended {
			if w.N > newest.N {
				newest = w
			}
		}
		who := derivation{o.Process, o.Client}
		if o.N < last[who].N {
			v.addViolation(ruleOutputMonotonic, "%v, after %v", o, last[who])
		}
		if o.Live && o.N < newest.N {
			v.addViolation(ruleOutputCurrent, "%v lacks %v", o, newest)
		}
		last[who] = o
	})
	v.checkFinalWork(h)
	return *v
}

func isHalfPair(item string) bool {
	_, values, _ := strings.Cut(item, "=")
	left, right, _ := strings.Cut(values, "/")
	return left != right
}
