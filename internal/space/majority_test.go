package space

import (
	"math/bits"
	"slices"
	"testing"
)

// For all states of up to seven voters: a write passes beside a short voter only if some quorum has no short
// and no absent voter. Nothing else is refused.
func TestQuorumLacksSpace(t *testing.T) {
	var search func(voters []Voter)
	search = func(voters []Voter) {
		outlasts := false
		for quorum := range uint(1) << len(voters) {
			whole := 2*bits.OnesCount(quorum) > len(voters)
			for i, v := range voters {
				whole = whole && (quorum>>i&1 == 0 || v == HasSpace)
			}
			outlasts = outlasts || whole
		}
		if got, want := QuorumLacksSpace(voters), slices.Contains(voters, LowSpace) && !outlasts; got != want {
			t.Errorf("%v: refused is %t", voters, got)
		}
		for v := HasSpace; v <= Unreachable && len(voters) < 7; v++ {
			search(append(slices.Clip(voters), v))
		}
	}
	search(nil)
}
