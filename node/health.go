package node

import (
	"slices"

	"github.com/quorate/quorate/internal/problem"
)

// Health is the summary of a Status. The status page, peer status and systemd's status line all
// use it, so they never disagree.
type Health struct {
	// Text is for display: "in order" (healthy), "needs attention", "no quorum", "waiting", "forming", "blocked" or
	// "not running". It covers the whole cluster: a problem of another machine needs attention too.
	Text string
	// Well reports that this node is healthy. Other machines may not be: see Elsewhere. It stays true despite advisory
	// problems, such as a rejected setting; docs/problems.md lists them.
	Well bool
	// Doubt reports that quorum is suspect: raft still knows a leader, but too few voters are reachable. A leader
	// without quorum steps down within an election timeout.
	Doubt bool
	// Missing are the members that this node cannot reach. It is empty until the cluster has formed.
	Missing []MemberStatus
	// Elsewhere names the other machines that have a problem which this node does not have.
	Elsewhere []string
}

// Health summarises the status.
func (s Status) Health() Health {
	var h Health
	for _, m := range s.Members {
		reachable := m.RPC == "ok" || (m.RPC == "" && m.Gossip == "alive")
		isOtherMember := m.Role != "" && !m.Self
		if s.Phase == Running && isOtherMember && !reachable {
			h.Missing = append(h.Missing, m)
		}
	}
	for _, m := range s.Others {
		if slices.ContainsFunc(m.Problems, func(p Problem) bool { return !slices.Contains(s.Problems, p) }) {
			h.Elsewhere = append(h.Elsewhere, m.Name)
		}
	}
	has := func(code string) bool {
		return slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Code == code })
	}
	unhealthy := slices.ContainsFunc(s.Problems, func(p Problem) bool { return !problem.Is(p.Code, problem.Advisory) })
	h.Doubt = s.Quorum && has("no-quorum") && s.ServedBy == ""
	switch {
	case s.Phase == Waiting && has("unserved"): // the cluster exists, but this node has no member that could report a lack of quorum
		h.Text = "no quorum"
	case s.Phase == Waiting || s.Phase == Forming || s.Phase == Blocked:
		h.Text = string(s.Phase)
	case s.Phase != Running:
		h.Text = "not running"
	case !s.Quorum:
		h.Text = "no quorum"
	case unhealthy || len(h.Missing) > 0:
		h.Text = "needs attention"
	case len(s.Problems) > 0 || len(h.Elsewhere) > 0:
		h.Text, h.Well = "needs attention", true
	default:
		h.Text, h.Well = "in order", true
	}
	return h
}
