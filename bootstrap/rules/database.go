package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// DefaultDatabase is the size limit of a database, in bytes, if its node reports no limit.
const DefaultDatabase = 512 << 20

// MaxDatabase is the highest size limit that a node may set for its database, in bytes.
const MaxDatabase = 8 << 30

func quotaOrDefault(quota int64) int64 { return cmp.Or(quota, DefaultDatabase) }

// Databases returns what the key /quorate/v1/members/database must hold: a line "NODE BYTES" for each member, with the
// member's node ID and the size limit of its database. The members use the smallest of these limits to bound their
// writes. A member that is unreachable keeps its line, since all data must still fit into its database when it returns.
// If no member's limit is above the default, the result is empty.
func Databases(s State, v View, l Leading) string {
	g, known := governor{decision: newDecision(&s, &v)}, map[string]int64{}
	for line := range strings.Lines(l.Databases) {
		var node string
		var bytes int64
		fmt.Sscan(line, &node, &bytes) // a limit that cannot be parsed stays 0, which means the default
		known[node] = bytes
	}
	var lines []string
	raised := false
	for _, e := range l.List {
		size := known[e.Node]
		if st := g.nodeStatus(e.Node); st != nil {
			size = st.Database
		} else if e.Node == s.ID {
			size = v.Database
		}
		raised = raised || size > DefaultDatabase
		lines = append(lines, fmt.Sprintln(e.Node, quotaOrDefault(size)))
	}
	if !raised {
		return ""
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// quotaTooSmall reports whether an applicant's quota is below the leader's, and the leader's database would fill
// more than 7/8 of it. A member that runs out of space stops the writes of the whole cluster.
func (g *governor) quotaTooSmall(st *PeerStatus) bool {
	size := quotaOrDefault(st.Database)
	return size < quotaOrDefault(g.view.Database) && g.leading.Used > size/8*7
}

// checkQuota warns if another member has a smaller quota, which then applies to this node too.
func (d *decision) checkQuota(st *PeerStatus) []Reason {
	if st.Member != d.state.MemberOf() || quotaOrDefault(st.Database) >= quotaOrDefault(d.view.Database) {
		return nil
	}
	return []Reason{{Code: "database-differs", Nodes: []NodeRef{d.ref(st.ID)}, Have: int(d.view.Database >> 20), Want: int(quotaOrDefault(st.Database) >> 20)}}
}
