package diagnosis

import (
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
)

// A link that drops large packets explains why machines are missing, whatever the wording of the general advice.
func TestBlackHoleReplacesAdvice(t *testing.T) {
	f := Facts{Driver: &bootstrap.DriverStatus{}, List: []embed.MemberInfo{{ID: 2}, {ID: 3}}}
	blackHole := problem.Problem{Code: "seed-" + string(rules.FaultLarge), What: "large packets are lost", Do: "lower the MTU"}
	for _, tt := range []struct {
		code, beside string
		replaced     bool
	}{
		{"voters-missing", "", true}, {"no-quorum", "", true}, {"members-silent", "", true},
		{"no-quorum", "other-secret", false}, {"space-low", "", false},
	} {
		ps := []problem.Problem{{Code: tt.code, Do: "any wording"}, blackHole, {Code: tt.beside}}
		f.adviseMissing(ps)
		if (ps[0].Do == "large packets are lost: lower the MTU") != tt.replaced {
			t.Errorf("%+v: %s", tt, ps[0].Do)
		}
	}
}
