package command

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/node"
)

// headline summarizes a status in one line: the node's role, the quorum and the missing members.
// For a node that is not running, it gives the phase and the first problem.
func headline(s node.Status) string {
	if s.Phase != node.Running {
		if len(s.Problems) == 0 {
			return string(s.Phase)
		}
		what := plain(s.Problems[0].What)
		if strings.HasPrefix(what, string(s.Phase)) {
			return what
		}
		return fmt.Sprintf("%s: %s", s.Phase, what)
	}
	role := "follower"
	if s.ServedBy != "" {
		role = "served by " + plain(s.ServedBy)
	}
	for _, m := range s.Members {
		switch {
		case m.Self && m.Leader:
			role = "leader"
		case m.Self && m.Role == "learner":
			role = "learner"
		}
	}
	h := s.Health()
	line := role + ", " + there(s, h) + ", quorum"
	switch {
	case !s.Quorum:
		line = "no quorum, " + there(s, h)
	case h.Doubt:
		line += " in doubt"
	}
	if len(h.Missing) > 0 {
		names := make([]string, len(h.Missing))
		for i, m := range h.Missing {
			names[i] = called(m)
		}
		line += ", missing " + strings.Join(names, ", ")
	} else if len(h.Elsewhere) > 0 {
		line += ", problems on " + fewNames(h.Elsewhere)
	}
	return line
}

// called returns a member's display name.
func called(m node.MemberStatus) string {
	if m.Name != "" {
		return plain(m.Name)
	}
	return m.ID
}

// there returns a text such as "2 of 3 members", which says how many members answer. Nodes that run
// no etcd member are not counted.
func there(s node.Status, h node.Health) string {
	n := 0
	for _, m := range s.Members {
		if m.Role != "" {
			n++
		}
	}
	return fmt.Sprintf("%d of %d members", n-len(h.Missing), n)
}
