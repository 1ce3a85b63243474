package space

import (
	"math/bits"
	"slices"
	"testing"
)

// For all states of up to seven voters: writes are rejected exactly if a voter is low on space and no quorum consists
// only of reachable voters with space.
func TestQuorumLacksSpace(t *testing.T) {
	var search func(voters []Voter)
	search = func(voters []Voter) {
		hasHealthyQuorum := false
		for quorum := range uint(1) << len(voters) {
			healthy := 2*bits.OnesCount(quorum) > len(voters)
			for i, v := range voters {
				healthy = healthy && (quorum>>i&1 == 0 || v == HasSpace)
			}
			hasHealthyQuorum = hasHealthyQuorum || healthy
		}
		if got, want := QuorumLacksSpace(voters), slices.Contains(voters, LowSpace) && !hasHealthyQuorum; got != want {
			t.Errorf("%v: refused is %t", voters, got)
		}
		for v := HasSpace; v <= Unreachable && len(voters) < 7; v++ {
			search(append(slices.Clip(voters), v))
		}
	}
	search(nil)
}
