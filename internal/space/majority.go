package space

// A Voter says whether one voter can take more writes.
type Voter uint8

// The states of a voter.
const (
	Roomy  Voter = iota
	Short        // it has said that it has no room for more
	Absent       // it is out of reach
)

// MajorityShort reports whether writes that add must be refused for the sake of the voters. Each voter stores
// every write, and ends when it has no room. So the voters that have room must be a majority by themselves.
// Without a short voter, room is not the trouble, and the write is left to raft.
func MajorityShort(voters []Voter) bool {
	var count [Absent + 1]int
	for _, v := range voters {
		count[v]++
	}
	return count[Short] > 0 && count[Roomy] <= len(voters)/2
}
