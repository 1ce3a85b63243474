package bootstrap

import (
	"slices"

	"github.com/quorate/quorate/bootstrap/rules"
)

// SafeToStop reports whether the cluster keeps working without the member id. That is the case if the other voters that
// the leader reaches are a quorum, and can elect a leader among themselves. l is the leader's member list, from
// [DriverStatus]. A voter that does not report its connections counts as connected to all.
func SafeToStop(l []rules.ListEntry, id rules.RaftID) bool {
	voters := 0
	var remaining []rules.ListEntry
	for _, e := range l {
		switch {
		case e.Learner && e.ID == id:
			return true
		case e.Learner:
			continue
		case e.UpToDate && e.ID != id:
			remaining = append(remaining, e)
		}
		voters++
	}
	return slices.ContainsFunc(remaining, func(candidate rules.ListEntry) bool {
		votes := 0
		for _, e := range remaining {
			if !slices.Contains(candidate.Unlinked, e.Node) {
				votes++
			}
		}
		return votes >= rules.Quorum(voters)
	})
}

// fillLinks records which followers have no connection with each other. One stream is enough for a connection: raft
// sends its messages in the other direction as single requests. statusOf returns nil for an unreachable node.
func fillLinks(list []rules.ListEntry, leader rules.RaftID, statusOf func(rules.ListEntry) *rules.PeerStatus) {
	links := map[rules.RaftID][]rules.RaftID{}
	for _, e := range list {
		isFollower := e.ID != leader && !e.Learner
		if st := statusOf(e); isFollower && st != nil && st.RunningID == e.ID {
			links[e.ID] = st.Links
		}
	}
	for i, e := range list {
		var unlinked []string
		for _, o := range list {
			known := len(links[e.ID]) > 0 && len(links[o.ID]) > 0
			if known && !slices.Contains(links[e.ID], o.ID) && !slices.Contains(links[o.ID], e.ID) {
				unlinked = append(unlinked, o.Node)
			}
		}
		list[i].Unlinked, list[i].LinksKnown = unlinked, len(links[e.ID]) > 0
	}
}

// withCounters returns a copy of list with the leader's counters and addresses from the last round. The copy includes
// members that were admitted after that round. Otherwise their nodes would conclude that they were removed.
func withCounters(list, round []rules.ListEntry) []rules.ListEntry {
	list = slices.Clone(list)
	for i := range list {
		e := &list[i]
		if at := slices.IndexFunc(round, func(x rules.ListEntry) bool { return x.ID == e.ID }); at >= 0 {
			e.UpToDate = round[at].UpToDate
			e.Silent = round[at].Silent
			e.Late = round[at].Late
			e.RPC = round[at].RPC
			e.Unlinked, e.LinksKnown = round[at].Unlinked, round[at].LinksKnown
		}
	}
	return list
}

func isLeader(st *rules.PeerStatus) bool {
	return st != nil && st.RunningID != 0 && st.Leader == st.RunningID
}

// memberList returns the leader's member list and the leader's raft ID. If no
// leader responds, it returns what the local member knows.
func (d *Driver) memberList() ([]rules.ListEntry, rules.RaftID) {
	if r, leads := d.leaderState(); leads {
		if l := d.governedList.Load(); l != nil {
			return *l, r.ID
		}
		return r.List, r.ID
	}
	var best *rules.PeerStatus
	cluster := d.state.Cluster()
	for _, n := range d.nodes {
		st := n.status
		leadsCluster := n.fresh && st.Member == cluster && isLeader(st)
		if leadsCluster && (best == nil || st.Term > best.Term) {
			best = st
		}
	}
	if best != nil {
		return slices.Clone(best.List), best.Leader
	}
	r := d.cfg.Member.Raft()
	return r.List, r.Leader
}

// redirectMoved gives the local member the new addresses of members that have moved.
func (d *Driver) redirectMoved(nodes []rules.Observation) {
	if !d.running {
		return
	}
	for _, e := range rules.Astray(d.state, d.cfg.Member.Raft().List, nodes, d.redirects) {
		if err := d.cfg.Member.Redirect(e.ID, e.URL); err != nil {
			d.log.Warn("look for a member at its new address", "node", e.Node, "url", e.URL, "err", err)
			continue
		}
		if d.redirects == nil {
			d.redirects = map[rules.RaftID]string{}
		}
		d.redirects[e.ID] = e.URL
	}
}
