package node

import (
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
)

// What nodes say of each other while they start is over in seconds, and no warning. What lasts is one,
// and so is all that a person must mend.
func TestPassing(t *testing.T) {
	t.Parallel()
	start := time.Unix(0, 0)
	waits, full := Problem{Code: "settling"}, Problem{Code: "space-low"}
	f := facts{phase: Waiting, driver: &bootstrap.DriverStatus{Problems: []Problem{waits}}}
	s := youngProblems{}
	for _, tt := range []struct {
		at    time.Duration
		phase Phase
		ps    []Problem
		told  int
		fresh int
	}{
		{0, Waiting, []Problem{waits, full}, 1, 1},
		{passingGrace - 1, Waiting, []Problem{waits}, 0, 0},
		{passingGrace, Waiting, []Problem{waits}, 1, 0},
		{passingGrace + 1, Running, nil, 0, 0},
		{passingGrace + 2, Running, []Problem{waits}, 0, 1}, // once more
		{passingGrace + 3, Blocked, []Problem{waits}, 1, 0}, // nothing goes on by itself
	} {
		f.phase = tt.phase
		if told, fresh := s.lasting(tt.ps, f.mayPass, start.Add(tt.at)); len(told) != tt.told || len(fresh) != tt.fresh {
			t.Errorf("after %v: told %v, fresh %v", tt.at, told, fresh)
		}
	}
}
