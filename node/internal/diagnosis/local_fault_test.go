package diagnosis

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

func TestLocalFault(t *testing.T) {
	leaderOf := func(voters int) Facts {
		return Facts{Running: true, Phase: Running, Member: embed.Status{ID: 1, Leader: 1}, List: []embed.MemberInfo{{ID: 1}, {ID: 2}, {ID: 3}}[:voters]}
	}
	for name, c := range map[string]struct {
		facts  Facts
		heldUp bool
		want   string
	}{
		"one box":        {leaderOf(1), false, "disk"},
		"one of three":   {leaderOf(3), false, ""},
		"stuck calls":    {leaderOf(3), true, "disk"},
		"no member":      {Facts{}, false, ""},
		"starved":        {Facts{Starvation: Starved}, false, "CPU time"},
		"no descriptors": {Facts{Urgent: []problem.Problem{{Code: "no-descriptors", What: "no more files"}}}, false, "no more files"},
	} {
		if got := c.facts.LocalFault(c.heldUp); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q", name, got)
		}
	}
}
