package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// Clocks are a problem from a difference of clocksApart on, until it is below clocksTogether. With one bound, a
// clock that drifts slowly would make the problem come and go for days.
const (
	clocksApart    = time.Minute
	clocksTogether = 50 * time.Second
)

// ClockApart reports whether the status has the problem clock-apart.
func (s *Status) ClockApart() bool { return slices.ContainsFunc(s.Problems, withCode("clock-apart")) }

// clockApart returns a problem unless most of the machines that answer have this machine's time. So only the
// machine with the odd clock has the problem. Of a pair both have it, since neither knows which is right.
func (f Facts) clockApart() []problem.Problem {
	if f.Driver == nil {
		return nil
	}
	bound := clocksApart
	if f.ClockWasApart {
		bound = clocksTogether
	}
	agree := 1
	var differ, offsets []string
	for i := range f.Driver.Nodes {
		n := &f.Driver.Nodes[i]
		switch {
		case n.Answer == nil || n.Foreign || hasLeft(n):
		case n.Answer.ClockAhead.Abs() <= bound:
			agree++
		case !f.Running && f.mayHaveOddClock(n.ID, n.Answer.Problems):
			// A served node asks only the leader's node, which compares its clock with more machines.
		default:
			name := cmp.Or(n.Name, n.ID)
			differ = append(differ, name)
			offsets = append(offsets, offsetFrom(name, n.Answer.ClockAhead))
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

// mayHaveOddClock reports whether another node has the problem clock-apart, or has problems that are not read yet.
func (f Facts) mayHaveOddClock(id, digest string) bool {
	read := f.Pages[id].Own.Problems
	return ails(digest) && (len(read) == 0 || slices.ContainsFunc(read, withCode("clock-apart")))
}

// offsetFrom says how this machine's clock stands to one that is so far ahead of it.
func offsetFrom(name string, ahead time.Duration) string {
	amount := strings.TrimSuffix(ahead.Abs().Round(time.Minute).String(), "0s")
	if ahead > 0 {
		return fmt.Sprintf("%s behind %s", amount, name)
	}
	return fmt.Sprintf("%s ahead of %s", amount, name)
}
