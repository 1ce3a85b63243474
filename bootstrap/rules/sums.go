package rules

import "slices"

// A flipped bit in a database is in no log, so the members compare their data too. The leader's node names a
// revision, and each member reports a checksum of its keys and values at that revision.

// A Check is one member's part in such a comparison.
type Check struct {
	ID       RaftID `json:"id"` // of the comparison; random
	Revision int64  `json:"revision"`
	Sum      uint64 `json:"sum,omitempty"`    // 0 while it is not known
	Failed   bool   `json:"failed,omitempty"` // there will be no Sum in this comparison

	// Witness says that the member has received no copy of another member's database since all members last agreed. A
	// copy has the faults of its source, so it is no independent evidence.
	Witness bool `json:"witness,omitempty"`
}

// A Comparison is the result of one comparison, as far as a node knows it.
type Comparison struct {
	Done  bool // each member that runs has reported, or has failed to
	Agree bool // all members have the same data, except those that have stopped for damage
	All   bool // Agree, without such an exception

	Odd    []RaftID // the members that a majority contradicts; see odd
	Stops  bool     // all members that differ are Odd, and their nodes stop them
	Differ *Reason  // set if running members have different data

	// Alarm says that writes must be refused, since members that differ go on running.
	Alarm bool
}

// sum is the report of a member on the list.
type sum struct {
	ListEntry
	Sum     uint64
	Witness bool
	version string
	manual  bool
}

// Compare returns the result of the comparison that v.Check belongs to. list is the member list. It is pure.
func Compare(s State, v View, list []ListEntry) (c Comparison) {
	g := governing{decision: decision{s: &s, v: &v}, home: s.MemberOf()}
	if v.Check == nil {
		return c
	}
	var sums []sum
	voters, stopped := 0, 0
	c.Done = true
	for _, e := range list {
		if !e.Learner {
			voters++
		}
		a := g.of(e.Node)
		if e.Node == s.ID {
			a = &Answer{Runs: e.ID, Check: v.Check, History: v.Log, Version: Tidy(v.Version, maxVersion), Manual: v.Manual}
		}
		switch {
		case a != nil && a.Damage != "" && a.Runs == 0:
			stopped++
		case a == nil || a.Runs != e.ID || a.History == nil: // it is silent, or has an older build
		case a.Check == nil || a.Check.ID != v.Check.ID || a.Check.Sum == 0 && !a.Check.Failed:
			c.Done = false
		case a.Check.Sum != 0:
			sums = append(sums, sum{e, a.Check.Sum, a.Check.Witness, a.Version, a.Manual})
		}
	}
	if !slices.ContainsFunc(sums, func(x sum) bool { return x.Sum != sums[0].Sum }) {
		c.Agree, c.All = len(sums) > 0 && len(sums)+stopped == len(list), len(sums) > 0 && len(sums) == len(list)
		return c
	}
	var rest []sum
	c.Stops = true
	for _, x := range sums {
		if odd(x, sums, voters) {
			c.Odd, c.Stops = append(c.Odd, x.ID), c.Stops && !x.manual
		} else {
			rest = append(rest, x)
		}
	}
	c.Stops = c.Stops && !slices.ContainsFunc(rest, func(x sum) bool { return x.Sum != rest[0].Sum })
	c.Differ, c.Alarm = g.differing(sums, voters), c.Done && !c.Stops
	return c
}

// odd reports whether the other members show that x has the damaged data. The members that agree with each other must
// be a quorum of the voters, and must run the same version as x. They must also include at least two witnesses, and
// more witnesses than agree with x. The reason: two disks do not develop the same fault, but a copy inherits the fault
// of its source.
func odd(x sum, sums []sum, voters int) bool {
	count := func(of uint64) (votes, witnesses int) {
		for _, o := range sums {
			if o.Sum == of && o.version == x.version && !o.Learner {
				votes++
			}
			if o.Sum == of && o.version == x.version && o.Witness {
				witnesses++
			}
		}
		return votes, witnesses
	}
	_, own := count(x.Sum)
	return slices.ContainsFunc(sums, func(o sum) bool {
		votes, witnesses := count(o.Sum)
		return o.Sum != x.Sum && votes >= Quorum(voters) && witnesses >= 2 && witnesses > own
	})
}

// differing describes the two sides of a failed comparison. The reason's Nodes is from the side that an operator should
// suspect first: the smaller side, or else the side with fewer votes. It names a single machine, since only one machine
// at a time may give up its data.
func (g *governing) differing(sums []sum, voters int) *Reason {
	weight := func(x sum) (n int) {
		for _, o := range sums {
			if o.Sum == x.Sum && o.Learner {
				n += 8
			} else if o.Sum == x.Sum {
				n += 9
			}
		}
		return n
	}
	doubted := slices.MinFunc(sums, func(a, b sum) int { return weight(a) - weight(b) })
	var others Reason
	var other sum
	for _, x := range sums {
		if x.Sum != doubted.Sum {
			other, others.Nodes = x, append(others.Nodes, g.known(x.Node))
		}
	}
	r := &Reason{Code: "data-corrupt", Nodes: []NodeRef{g.known(doubted.Node)}, Theirs: others.names()}
	r.Cure = "to keep the data of " + r.Theirs + ", on " + r.names() + ": " + giveUp(doubted.ListEntry, voters)
	if len(others.Nodes) == 1 {
		r.Cure += "; to keep the data of " + r.names() + " instead, on " + r.Theirs + ": " + giveUp(other.ListEntry, voters)
	}
	return r
}

// giveUp returns the commands by which a running member gets the data of the others. A voter that the quorum needs
// must hand its vote on first.
func giveUp(e ListEntry, voters int) string {
	switch {
	case e.Learner || voters > 2:
		return "peer join --give-up-data"
	case voters == 2:
		return "peer leave --force, then peer join"
	}
	return "peer leave, then peer join"
}
