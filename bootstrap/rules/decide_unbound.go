package rules

import (
	"bytes"
	"cmp"
	"slices"
)

// unbound decides for a node that has not heard of a cluster, and has not promised to found one. The node makes that
// promise, its pledge, for one roster: a list of the first voters. It adopts another node's roster, or proposes one.
func (d *decision) unbound() (Kind, []Reason) {
	switch {
	case d.refusal() != nil:
		return d.abort(d.refusal(), nil)
	case d.v.JoinOnly:
		return Wait, append([]Reason{{Code: "no-cluster"}}, d.seedsMissing()...)
	case d.founders() > MaxVoters:
		return Wait, []Reason{{Code: "voters-few", Have: MaxVoters, Want: d.founders()}}
	}
	if r := d.differences(); r != nil {
		return Wait, r
	}
	if r := d.tooManyNodes(); r != nil {
		return Wait, r
	}
	c := d.candidates()
	r := d.adopt(c)
	if r == nil {
		r = d.propose(c)
	}
	if r == nil {
		return Wait, d.candidatesMissing(c)
	}
	d.plan.Roster = r
	return Pledge, nil
}

// differences returns the nodes that are configured differently. While one of them
// answers, no cluster forms: a majority of the join list proves something only if all
// nodes have the same list.
func (d *decision) differences() []Reason {
	var r []Reason
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil {
			r = append(r, d.differs(i, a)...)
		}
	}
	return r
}

// candidate is a node that may be a founder; answer is nil for this node.
type candidate struct {
	Founder
	answer *Answer
	seed   bool // it counts as a machine of the join list
}

// candidates returns this node and all nodes that answered in this round and may form a cluster
// with it, in the order in which they are picked. Some may be pledged to a roster already.
func (d *decision) candidates() []candidate {
	c := []candidate{{Founder: d.v.Advertise, seed: d.listedAs(d.v.Advertise, d.v.Is)}}
	for i := range d.v.Nodes {
		a := d.fresh(i)
		if a == nil || !d.v.Nodes[i].Stable || a.Started || a.Member != (Hash{}) || a.Evidence != nil || a.JoinOnly {
			continue
		}
		c = append(c, candidate{a.Advertise, a, d.listedAs(a.Advertise, a.Is)})
	}
	c = slices.DeleteFunc(c, func(x candidate) bool { // if two candidates share an ID or address, neither counts
		return slices.ContainsFunc(c, func(y candidate) bool {
			same := x.ID == y.ID || x.PeerURL == y.PeerURL || x.Gossip == y.Gossip || x.RPC == y.RPC
			return x.answer != y.answer && same
		})
	})
	slices.SortFunc(c, func(a, b candidate) int {
		if a.seed != b.seed {
			if a.seed {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.ID, b.ID)
	})
	return c
}

// isSeed reports whether the node answered in this round at an address of the
// join list, and advertises that address. A VIP, a balancer or a NAT does not
// count. This node counts at its own address unless another node answers there.
func (d *decision) isSeed(f Founder) bool {
	for i := range d.v.Seeds {
		if s := &d.v.Seeds[i]; s.Name == "" && s.Addr == f.Gossip {
			return s.By == f.ID || s.By == "" && f.ID == d.s.ID
		}
	}
	return false
}

// founders returns how many nodes form the cluster: the configured number of voters, but at least
// a majority of the join list. If that gives too many voters, Govern removes the extra ones as
// soon as the cluster runs.
func (d *decision) founders() int { return max(d.v.Voters, len(d.v.Seeds)/2+1) }

// enoughSeeds reports whether n machines are a majority of the join list. Any two such majorities share a node, so they
// cannot form two clusters. If the list names no machines (see OpenList), tooManyNodes ensures the overlap, by limiting
// the number of nodes.
func (d *decision) enoughSeeds(n int) bool {
	if d.v.Open() {
		return true
	}
	return n > len(d.v.Seeds)/2 || len(d.v.Seeds) == 0 && d.v.Voters == 1
}

// adopt returns the best roster (list of first voters) that one of the candidates c has agreed to and that this node
// may agree to as well, or nil. This node does not rely on that candidate: it checks every node on the roster.
func (d *decision) adopt(c []candidate) *Roster {
	var best *Roster
	for _, x := range c {
		if x.answer == nil || x.answer.Pledge == nil {
			continue
		}
		r := x.answer.Pledge
		if best != nil && (best.Equal(*r) || !better(r, best)) || d.renounced(r) || !d.agrees(r, c) {
			continue
		}
		best = r
	}
	return best
}

// better orders rosters so that all nodes choose the same one.
func better(a, b *Roster) bool {
	if a.Attempt != b.Attempt {
		return a.Attempt > b.Attempt
	}
	x, y := a.Hash(), b.Hash()
	return bytes.Compare(x[:], y[:]) < 0
}

func (d *decision) agrees(r *Roster, c []candidate) bool {
	if r.Cluster != d.v.Cluster || r.Voters != d.founders() || r.Seeds != d.seeds() || r.Check() != nil {
		return false
	}
	if _, on := r.Founder(d.s.ID); !on {
		return false
	}
	seeds := 0
	var h Hash
	for _, f := range r.Founders {
		i := slices.IndexFunc(c, func(x candidate) bool { return x.Founder == f })
		if i < 0 {
			return false
		}
		if c[i].seed {
			seeds++
		}
		if a := c[i].answer; a != nil {
			if a.Pledge != nil && !a.Pledge.Equal(*r) {
				return false
			}
			if h == (Hash{}) && len(a.Aborted) > 0 {
				h = r.Hash()
			}
			if a.renounces(r, h) {
				return false
			}
		}
	}
	return d.enoughSeeds(seeds)
}

// propose makes a roster from the first candidates in c that have no pledge. It returns the
// roster only if this node is among those candidates.
func (d *decision) propose(c []candidate) *Roster {
	var founders []Founder
	seeds, self := 0, false
	for _, x := range c {
		if len(founders) == d.founders() || x.answer != nil && x.answer.Pledge != nil {
			continue
		}
		founders = append(founders, x.Founder)
		if x.seed {
			seeds++
		}
		self = self || x.answer == nil
	}
	if !self || len(founders) < d.founders() || !d.enoughSeeds(seeds) {
		return nil
	}
	r := NewRoster(d.v.Cluster, d.seeds(), d.attempt+1, founders...)
	if r.Check() != nil {
		return nil
	}
	return &r
}
