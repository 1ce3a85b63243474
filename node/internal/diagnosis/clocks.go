package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// Without hysteresis, a slowly drifting clock would make the problem flap for days.
const (
	skewThreshold      = time.Minute
	skewClearThreshold = 50 * time.Second
)

// HasClockSkew reports whether the status has the problem clock-apart.
func (s *Status) HasClockSkew() bool { return slices.ContainsFunc(s.Problems, withCode("clock-apart")) }

// clockSkewProblems reports skew unless most reachable machines agree with this one, so that only the outlier has the
// problem. In a pair both have it, since neither knows which is right.
func (f Facts) clockSkewProblems() []problem.Problem {
	if f.Driver == nil {
		return nil
	}
	bound := skewThreshold
	if f.HadClockSkew {
		bound = skewClearThreshold
	}
	agree := 1
	var differ, offsets []string
	for i := range f.Driver.Nodes {
		n := &f.Driver.Nodes[i]
		switch {
		case n.Status == nil || n.Foreign || hasLeft(n):
		case n.Status.ClockAhead.Abs() <= bound:
			agree++
		case !f.Running && f.mayHaveClockSkew(n.ID, n.Status.Problems):
			// A proxy node polls only the leader's node, which compares its clock with more machines.
		default:
			name := cmp.Or(n.Name, n.ID)
			differ = append(differ, name)
			offsets = append(offsets, formatOffset(name, n.Status.ClockAhead))
		}
	}
	if agree > len(differ) {
		return nil
	}
	slices.Sort(differ)
	slices.Sort(offsets)
	return []problem.Problem{{Code: "clock-apart", What: "the clock of this machine differs from that of " + strings.Join(differ, ", "),
		Why: "it is " + strings.Join(offsets, ", ") + "; schedules, delays and message ages depend on these clocks",
		Do:  "see which clock is wrong: date -u; set it, or start a time service on that machine"}}
}

// mayHaveClockSkew reports whether another node has the problem clock-apart, or has problems that are not read yet.
func (f Facts) mayHaveClockSkew(id, digest string) bool {
	read := f.PeerReports[id].Own.Problems
	return hasProblems(digest) && (len(read) == 0 || slices.ContainsFunc(read, withCode("clock-apart")))
}

// formatOffset describes the local clock relative to one that is so far ahead of it.
func formatOffset(name string, ahead time.Duration) string {
	amount := strings.TrimSuffix(ahead.Abs().Round(time.Minute).String(), "0s")
	if ahead > 0 {
		return fmt.Sprintf("%s behind %s", amount, name)
	}
	return fmt.Sprintf("%s ahead of %s", amount, name)
}
