package judge

import (
	"regexp"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

var silentVoters = regexp.MustCompile(`\d machines (?:is|are) unreachable: [^:]*`)

// missesTheDead judges the first look with a problem, while all that is wrong is that single processes have ended.
// Each other machine answers then, even without a majority. So voter-missing may name only the victims.
func (t truth) missesTheDead(look history.Op, code string) {
	flipped := slices.ContainsFunc(t.causes, func(c cause) bool { return c.Error == Flip }) // it may end a process at any time
	if code != "voter-missing" || flipped {
		return
	}
	var dead []string
	for _, c := range t.causes.felt(look.Call, look.Return, ToNotice).harmful() {
		if !slices.Contains([]string{"kill", "guarded kill", "stop", "power cut"}, c.Error) {
			return
		}
		dead = append(dead, c.Name)
	}
	for _, name := range machineName.FindAllString(silentVoters.FindString(look.Error), -1) {
		if dead != nil && !slices.Contains(dead, name) {
			t.v.broken("a problem names the machine that has its cause", "%s has run, in %v", name, look)
		}
	}
}
