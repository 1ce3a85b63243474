//go:build full

package recipes

import "testing"

// Probe results (+ and -) map to states: S is serving, and a dot is not.
func TestHealthVerdicts(t *testing.T) {
	for _, x := range []struct {
		fail, succeed int
		probes, want  string
	}{
		{3, 1, "+", "S"}, // the first decides alone
		{3, 1, "-", "."},
		{3, 1, "+--+--", "SSSSSS"},
		{3, 1, "+---", "SSS."},
		{3, 1, "+----+", "SSS..S"},
		{1, 3, "+-++-+++-", "S......S."},
		{2, 2, "--++--++", "...SS..S"},
	} {
		c, err := Check{Probe: ProbeTCP("a:1"), FailureThreshold: x.fail, SuccessThreshold: x.succeed}.normalize()
		if err != nil {
			t.Fatal(err)
		}
		h, got := healthState{Check: c}, ""
		for _, p := range x.probes {
			if h.record(p == '+') {
				got += "."
			} else {
				got += "S"
			}
		}
		if got != x.want {
			t.Errorf("%d failures, %d successes: %s gives %s, want %s", x.fail, x.succeed, x.probes, got, x.want)
		}
	}
}
