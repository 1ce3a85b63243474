package judge

import (
	"regexp"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

var unreachableVoters = regexp.MustCompile(`\d machines (?:is|are) unreachable: [^:]*`)

// checkMissingVoters checks the first sample with a problem, while the only faults are terminated processes. Every other
// machine is reachable then, even without a quorum, so voter-missing may name only the victims.
func (t statusChecker) checkMissingVoters(sample history.Op, code string) {
	flipped := slices.ContainsFunc(t.causes, func(c cause) bool { return c.Error == Flip }) // it may end a process at any time
	if code != "voter-missing" || flipped {
		return
	}
	var dead []string
	for _, c := range t.causes.active(sample.Call, sample.Return, MaxDetectionDelay).harmful() {
		if !slices.Contains([]string{"kill", "guarded kill", "stop", "power cut"}, c.Error) {
			return
		}
		dead = append(dead, c.Name)
	}
	for _, name := range machineName.FindAllString(unreachableVoters.FindString(sample.Error), -1) {
		if dead != nil && !slices.Contains(dead, name) {
			t.v.addViolation("a problem names the machine that has its cause", "%s has run, in %v", name, sample)
		}
	}
}
