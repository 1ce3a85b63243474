package rules

import (
	"bytes"
	"cmp"
	"slices"
)

// This file chooses the founders of a new cluster. They must include a majority of the join list.

// decideUnpledged handles a node that knows no cluster and has no pledge. It adopts another node's roster if
// possible, and otherwise proposes one.
func (d *decision) decideUnpledged() (Kind, []Reason) {
	switch {
	case d.rosterToReject() != nil:
		return d.abort(d.rosterToReject(), nil)
	case d.view.JoinOnly:
		return Wait, append([]Reason{{Code: "no-cluster"}}, d.explainMissingSeeds()...)
	case d.numFounders() > MaxVoters:
		return Wait, []Reason{{Code: "voters-few", Have: MaxVoters, Want: d.numFounders()}}
	}
	if r := d.configMismatches(); r != nil {
		return Wait, r
	}
	if r := d.checkOpenList(); r != nil {
		return Wait, r
	}
	c := d.candidates()
	r := d.adoptRoster(c)
	if r == nil {
		r = d.proposeRoster(c)
	}
	if r == nil {
		return Wait, d.explainMissingCandidates(c)
	}
	d.plan.Roster = r
	return Pledge, nil
}

// configMismatches returns a reason for each answering node whose join list or number of voters differs from ours.
// While such a node answers, no cluster forms. Majorities of two different join lists need not overlap, so each could
// form a cluster.
func (d *decision) configMismatches() []Reason {
	var r []Reason
	for i := range d.view.Nodes {
		if st := d.freshStatus(i); st != nil {
			r = append(r, d.compareConfig(i, st)...)
		}
	}
	return r
}

// candidate is a node that may be a founder; answer is nil for this node.
type candidate struct {
	Founder
	status *PeerStatus
	seed   bool // it counts as a machine of the join list
}

// candidates returns this node, and all nodes that answered in this round and may form a cluster with it. They are
// sorted in the order in which founders are picked: machines of the join list first, then by node ID. Some may be
// pledged to a roster already.
func (d *decision) candidates() []candidate {
	c := []candidate{{Founder: d.view.Advertise, seed: d.isOnJoinList(d.view.Advertise, d.view.ClaimedName)}}
	for i := range d.view.Nodes {
		st := d.freshStatus(i)
		if st == nil || !d.view.Nodes[i].Stable {
			continue
		}
		hasCluster := st.Started || st.Member != (Hash{}) || st.Proof != nil
		if hasCluster || st.JoinOnly {
			continue
		}
		c = append(c, candidate{st.Advertise, st, d.isOnJoinList(st.Advertise, st.ClaimedName)})
	}
	all := slices.Clone(c) // DeleteFunc overwrites c while it runs

	c = slices.DeleteFunc(c, func(x candidate) bool { // if two candidates share an ID or address, neither counts
		return slices.ContainsFunc(all, func(y candidate) bool {
			same := x.ID == y.ID || x.PeerURL == y.PeerURL || x.Gossip == y.Gossip || x.RPC == y.RPC
			return x.status != y.status && same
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

// isSeed reports whether f matches an IP address on the join list. It must respond there and advertise that address,
// which excludes virtual IPs, load balancers and NAT. The local node matches unless another node responds there.
func (d *decision) isSeed(f Founder) bool {
	for i := range d.view.Seeds {
		if s := &d.view.Seeds[i]; s.Name == "" && s.Addr == f.Gossip {
			return s.Responder == f.ID || (s.Responder == "" && f.ID == d.state.ID)
		}
	}
	return false
}

// numFounders returns how many nodes form the cluster: the configured number of voters, but at least a majority of the
// join list. If that gives too many voters, Govern removes the extra ones as soon as the cluster runs.
//
// It implements the rule "few voters".
func (d *decision) numFounders() int { return max(d.view.Voters, len(d.view.Seeds)/2+1) }

// isSeedMajority reports whether n machines are a majority of the join list. Any two majorities share a node, which
// has only one pledge, so two clusters cannot form. An open list has no majority; checkOpenList guards it instead.
//
// It implements the rule "seeds".
func (d *decision) isSeedMajority(n int) bool {
	if d.view.Open() {
		return true
	}
	return n > len(d.view.Seeds)/2 || (len(d.view.Seeds) == 0 && d.view.Voters == 1)
}

// adoptRoster returns the best acceptable roster to which another candidate is pledged, or nil. It does not trust
// that node's choice, and checks every founder again.
func (d *decision) adoptRoster(c []candidate) *Roster {
	var best *Roster
	for _, x := range c {
		if x.status == nil || x.status.Pledge == nil {
			continue
		}
		r := x.status.Pledge
		noBetter := best != nil && (best.Equal(*r) || !preferRoster(r, best))
		if noBetter || d.hasAborted(r) || !d.acceptsRoster(r, c) {
			continue
		}
		best = r
	}
	return best
}

// preferRoster reports whether the roster a is preferred to b. All nodes use this order, so that they choose the same
// roster.
func preferRoster(a, b *Roster) bool {
	if a.Attempt != b.Attempt {
		return a.Attempt > b.Attempt
	}
	x, y := a.Hash(), b.Hash()
	return bytes.Compare(x[:], y[:]) < 0
}

func (d *decision) acceptsRoster(r *Roster, c []candidate) bool {
	if r.Cluster != d.view.Cluster || r.Voters != d.numFounders() || r.Seeds != d.seedsHash() || r.Check() != nil {
		return false
	}
	if _, on := r.Founder(d.state.ID); !on {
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
		if st := c[i].status; st != nil {
			if st.Pledge != nil && !st.Pledge.Equal(*r) {
				return false
			}
			if h == (Hash{}) && len(st.Aborted) > 0 {
				h = r.Hash()
			}
			if st.rejectsRoster(r, h) {
				return false
			}
		}
	}
	return d.isSeedMajority(seeds)
}

// proposeRoster makes a roster from the first candidates in c that have no pledge. It returns the
// roster only if this node is among those candidates.
//
// It implements the rule "attempt".
func (d *decision) proposeRoster(c []candidate) *Roster {
	var founders []Founder
	seeds, self := 0, false
	for _, x := range c {
		if len(founders) == d.numFounders() || (x.status != nil && x.status.Pledge != nil) {
			continue
		}
		founders = append(founders, x.Founder)
		if x.seed {
			seeds++
		}
		self = self || x.status == nil
	}
	if !self || len(founders) < d.numFounders() || !d.isSeedMajority(seeds) {
		return nil
	}
	r := NewRoster(d.view.Cluster, d.seedsHash(), d.maxAttempt+1, founders...)
	if r.Check() != nil {
		return nil
	}
	return &r
}
