package rules

// SafeToContinue reports whether a rolling replacement may proceed to the next machine. id is the member on the machine
// that was just replaced. The conditions are:
//   - That member is on the member list. If it is meant to become a voter, it is already a voter.
//   - The cluster has no more voters than configured.
//   - The cluster can survive the loss of any other machine with its disk.
//
// l is the leader's member list, from bootstrap.DriverStatus. want is the configured number of voters, or 0 if none is
// stored. A cluster of one or two voters can never survive the loss of a voter. For such a cluster it is enough that
// all voters are up.
//
// It implements the rule "next".
func SafeToContinue(l []ListEntry, id RaftID, want int) bool {
	voters, healthy := 0, 0
	on, learner := false, false
	for _, e := range l {
		if e.ID == id {
			on, learner = true, e.Learner
		}
		if !e.Learner {
			voters++
			if e.UpToDate || e.ID == id {
				healthy++
			}
		}
	}
	if want > 0 && voters > want { // wait until the leader removes the extra voter, which still counts for the quorum
		return false
	}
	if !on || (learner && shouldPromote(voters, want, false)) {
		return false
	}
	return healthy == voters || healthy > Quorum(voters)
}

// shouldPromote reports whether the learner should become a voter. An even number of voters tolerates no more
// failures than the odd number below it. So it is accepted only as the wanted size, or if another node is waiting.
//
// It implements the rule "odd size".
func shouldPromote(voters, want int, waiting bool) bool {
	return voters < want && ((voters+1)%2 == 1 || voters+1 == want || waiting)
}
