//go:build linux && amd64

package boots

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
)

// served is a node that is as it should be after a first boot of three.
func served(name string) Node {
	s := node.Status{Phase: node.Running, Quorum: true, Etcd: node.EtcdStatus{ClusterID: "c1"}, Members: []node.MemberStatus{{Role: "voter"}, {Role: "voter"}, {Role: "voter"}, {}}}
	return Node{Name: name, List: "abc", Want: Want{Serves: true}, Exit: running, Status: s}
}

func shows(codes ...string) node.Status {
	s := node.Status{Phase: node.Waiting}
	for _, c := range codes {
		s.Problems = append(s.Problems, node.Problem{Code: c, Do: "something"})
	}
	return s
}

// TestJudge shows the judge what it must find, each time by one thing that differs
// from a good run.
func TestJudge(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*Seen)
		broken string // rules, with commas between them
		open   string // part of what is open
	}{
		{"a good run", func(*Seen) {}, "", ""},
		{"two clusters of one join list", func(s *Seen) { s.Nodes[2].Status.Etcd.ClusterID = "c2" }, "one cluster per secret, name and join list", ""},
		{"a cluster on a disk that was wiped", func(s *Seen) { s.Member = append(s.Member, Membership{"a", "abc", "c0"}) }, "one cluster per secret, name and join list", ""},
		{"a cluster of two join lists", func(s *Seen) { s.Member = append(s.Member, Membership{"d", "def", "c1"}) }, "clusters never merge", ""},
		{"two clusters of two join lists", func(s *Seen) { s.Member = append(s.Member, Membership{"d", "def", "c2"}) }, "", ""},
		{"a voter too many", func(s *Seen) { s.Nodes[0].Status.Members[3].Role = "voter" }, "a cluster has the voters that were configured", "a lists 4 voters, not 3"},
		{"a voter is missing", func(s *Seen) { s.Nodes[0].Status.Members[2].Role = "learner" }, "", "a lists 2 voters, not 3"},
		{"a successor votes already", func(s *Seen) {
			s.Spare = 1
			s.Nodes[0].Status.Members[3].Role = "voter"
		}, "", "a lists 4 voters, not 3"},
		{"lost data", func(s *Seen) { s.Nodes[1].Lost = []string{"k"} }, "what is acknowledged is there for good", ""},
		{"no quorum", func(s *Seen) { s.Nodes[1].Status.Quorum = false }, "", "b: it is running (quorum: false)"},
		{"one that waits", func(s *Seen) { s.Nodes[1].Status = shows("voters-missing") }, "", "2 nodes of abc serve, 3 must"},
		{"one that ended", func(s *Seen) { s.Nodes[1].Exit = 1 }, "", "b: it ended with 1"},
		{"one that says nothing", func(s *Seen) { s.Nodes[1].Status = node.Status{} }, "", "b: it does not answer"},
		{"a late one that says so", func(s *Seen) { s.late(shows("copy-taken")) }, "", ""},
		{"a late one that says something else", func(s *Seen) { s.late(shows("spare")) }, "", "d: it is waiting"},
		{"a late one that does not say what to do", func(s *Seen) {
			s.late(shows("copy-taken"))
			s.Nodes[3].Status.Problems[0].Do = ""
		}, "", "d: it is waiting"},
		{"a stranger that got in", func(s *Seen) { s.Nodes[2].Want = Want{Else: []string{"seed-other-secret"}} }, "", "c: it serves"},
		{"a problem that must be shown", func(s *Seen) { s.Nodes[2].Want.Shows = []string{"foreign-cluster"} }, "", "c: it shows []"},
		{"one that should have refused to start", func(s *Seen) { s.Nodes[2].Want = Want{Exit: 78} }, "", "c: it ended with -1, and should with 78"},
		{"one that refused to start", func(s *Seen) {
			s.late(node.Status{})
			s.Nodes[3].Want, s.Nodes[3].Exit = Want{Exit: 78}, 78
		}, "", ""},
	} {
		s := Seen{Voters: 3, Least: 3, Member: []Membership{{"a", "abc", "c1"}}, Nodes: []Node{served("a"), served("b"), served("c")}}
		tt.change(&s)
		var rules []string
		broken, open := Judge(s)
		for _, v := range broken {
			rules = append(rules, v.Rule)
		}
		if got := strings.Join(rules, ","); got != tt.broken {
			t.Errorf("%s: broken %q, want %q", tt.name, got, tt.broken)
		}
		if got := strings.Join(open, "; "); !strings.Contains(got, tt.open) || (tt.open == "" && got != "") {
			t.Errorf("%s: open %q, want %q", tt.name, got, tt.open)
		}
	}
}

// late adds a node that came too late for the cluster.
func (s *Seen) late(is node.Status) {
	s.Nodes = append(s.Nodes, Node{Name: "d", List: "abc", Want: servesOrWaits, Exit: running, Status: is})
}
