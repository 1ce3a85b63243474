package rules

// SafeToGoOn reports whether the next machine may be replaced after the machine of member id. The
// member must have its vote, if it is to get one. The cluster must survive the loss of any other
// machine with its disk.
//
// l is the list of [DriverStatus], as the leader tells it, and want is how many voters the cluster
// is to have; 0 if no number is written. With one or two voters no waiting makes it safe to lose
// a voter. Then it is enough that all of them are there.
func SafeToGoOn(l []ListEntry, id RaftID, want int) bool {
	voters, well := 0, 0
	on, learner := false, false
	for _, e := range l {
		if e.ID == id {
			on, learner = true, e.Learner
		}
		if !e.Learner {
			voters++
			if e.Near || e.ID == id {
				well++
			}
		}
	}
	if !on || learner && grows(voters, want, false) {
		return false
	}
	return well == voters || well > Quorum(voters)
}

// grows tells whether a cluster of so many voters gives a learner a vote. An even number survives
// no more failures, so it stays odd unless another node waits, or the even number is wanted.
func grows(voters, want int, waiting bool) bool {
	return voters < want && ((voters+1)%2 == 1 || voters+1 == want || waiting)
}
