package diagnosis

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// The problem names the voter that lacks free space, also if another one leads.
func TestVotersFullNamesThem(t *testing.T) {
	f := Facts{
		Driver: &bootstrap.DriverStatus{Leader: 1, List: []rules.ListEntry{{ID: 1, Node: "roomy"}, {ID: 2, Node: "crammed"}}},
		Member: embed.Status{ID: 1, VoterSpaceLow: true, LowVoters: []uint64{2}},
	}
	if p, ok := f.votersFullProblem(); !ok || !strings.Contains(p.Why, "crammed") || strings.Contains(p.Why, "roomy") {
		t.Errorf("%t, %+v", ok, p)
	}
}
