package bootstrap

import (
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The third comparison in a row that fails on a member is a problem, until one succeeds.
func TestFailingChecksumIsAProblem(t *testing.T) {
	var c checks
	for _, id := range []rules.RaftID{1, 1, 1, 2, 2, 3} {
		if c.reasons() != nil {
			t.Fatalf("a problem before comparison %d", id)
		}
		c.countFailure(rules.Comparison{Unchecked: true}, &rules.Check{ID: id, Failed: true})
	}
	if r := c.reasons(); len(r) != 1 || r[0].Code != "data-unchecked" {
		t.Fatalf("after three failures: %v", r)
	}
	c.countFailure(rules.Comparison{}, &rules.Check{ID: 4, Sum: 7})
	if c.reasons() != nil {
		t.Error("the problem was not cleared")
	}
}
