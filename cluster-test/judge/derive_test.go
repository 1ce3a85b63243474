package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestDerivations(t *testing.T) {
	serial := func(n int64) func(*history.Op) { return func(o *history.Op) { o.N = n } }
	other := func(o *history.Op) { o.Client = 1 }
	written := op("a", PairWrite, 1, 2, serial(2))
	runCases(t, Derivations, []testCase{
		{"whole transactions", ops(op("a", DerivedRows, 1, 1, items("x=1/1", "y=2/2"))), ""},
		{"two values", ops(op("a", DerivedRows, 1, 1, items("x=1/2"))), ruleOutputAtomic},
		{"half a deletion", ops(op("a", DerivedRows, 1, 1, items("x=1/"))), ruleOutputAtomic},
		{"another derivation lags", ops(op("a", DerivedSerial, 1, 1, serial(2)), op("a", DerivedSerial, 2, 2, serial(1), other)), ""},
		{"one goes back", ops(op("a", DerivedSerial, 1, 1, serial(2)), op("a", DerivedSerial, 2, 2, serial(1))), ruleOutputMonotonic},
		{"a stale start", ops(written, op("b", DerivedSerial, 3, 4, serial(1))), ""},
		{"a start during a write", ops(written, op("b", DerivedSerial, 1, 4, serial(1), live)), ""},
		{"an old first output", ops(written, op("b", DerivedSerial, 3, 4, serial(1), live)), ruleOutputCurrent},
		{"an old last output", ops(op("a", FinalRows, 1, 1, items("x=2/2")), op("a", FinalWork, 1, 1, items("x=1/1"))), ruleWorkMatches},
	})
}
