package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// Clocks are a problem from a difference of skewThreshold on, until it is below skewClearThreshold. With one bound, a
// clock that drifts slowly would make the problem come and go for days.
const (
	skewThreshold      = time.Minute
	skewClearThreshold = 50 * time.Second
)

// HasClockSkew reports whether the status has the problem clock-apart.
func (s *Status) HasClockSkew() bool { return slices.ContainsFunc(s.Problems, withCode("clock-apart")) }

// clockSkewProblems returns a problem unless most of the machines that answer have this machine's time. So only the
// machine with the odd clock has the problem. Of a pair both have it, since neither knows which is right.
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
		case n.Answer == nil || n.Foreign || hasLeft(n):
		case n.Answer.ClockAhead.Abs() <= bound:
			agree++
		case !f.Running && f.mayHaveClockSkew(n.ID, n.Answer.Problems):
			// A served node asks only the leader's node, which compares its clock with more machines.
		default:
			name := cmp.Or(n.Name, n.ID)
			differ = append(differ, name)
			offsets = append(offsets, formatOffset(name, n.Answer.ClockAhead))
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

// formatOffset says how this machine's clock stands to one that is so far ahead of it.
func formatOffset(name string, ahead time.Duration) string {
	amount := strings.TrimSuffix(ahead.Abs().Round(time.Minute).String(), "0s")
	if ahead > 0 {
		return fmt.Sprintf("%s behind %s", amount, name)
	}
	return fmt.Sprintf("%s ahead of %s", amount, name)
}
