package space

// A Voter says whether one voter can take more writes.
type Voter uint8

// The states of a voter.
const (
	HasSpace Voter = iota
	LowSpace       // it has reported that it is low on space
	Unreachable
)

// QuorumLacksSpace reports whether writes that add data must be rejected. Each voter stores every write, and exits when
// its disk is full. So the voters with space must be a quorum by themselves. If none is low, the write is left to raft.
func QuorumLacksSpace(voters []Voter) bool {
	var count [Unreachable + 1]int
	for _, v := range voters {
		count[v]++
	}
	return count[LowSpace] > 0 && count[HasSpace] <= len(voters)/2
}
