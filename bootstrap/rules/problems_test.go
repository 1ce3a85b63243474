package rules_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

func TestAdviceIsApplicable(t *testing.T) {
	for _, tt := range []struct {
		r        rules.Reason
		do, dont string
	}{
		{rules.Reason{Code: "voters-even", Have: 4, Want: 3}, `set "voters" to 3 or 5`, ""},
		{rules.Reason{Code: "voters-even", Have: 2, Want: 2}, `set "voters" to 3 on all nodes, and add a machine`, "1"},    // one is no majority of two
		{rules.Reason{Code: "voters-even", Have: 2, Want: 2, Roster: rules.Hash{1}}, "start another machine", "join list"}, // they formed a cluster
		{rules.Reason{Code: "seed-silent", Addr: addr("10.0.0.3:5780")}, "5780 to 5782", "4780"},
		{rules.Reason{Code: "data-lost"}, "peer join --give-up-data", ""},
		{rules.Reason{Code: "disk-old"}, "a new member and gets a fresh replica", ""},
	} {
		if p := tt.r.Problem(); !strings.Contains(p.Do, tt.do) || (tt.dont != "" && strings.Contains(p.Do, tt.dont)) {
			t.Errorf("%+v: %s", tt.r, p.Do)
		}
	}
}
