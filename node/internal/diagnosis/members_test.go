package diagnosis

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// State and SafeToStop follow the leader's report. Without a leader, no voter is safe to stop.
func TestFillMemberStates(t *testing.T) {
	near := func(id rules.RaftID, node string) rules.ListEntry {
		return rules.ListEntry{ID: id, Node: node, UpToDate: true, LinksKnown: true}
	}
	b, c, older := near(2, "b"), near(3, "c"), near(3, "c")
	b.Unlinked, c.Unlinked, older.LinksKnown = rules.NodeIDs{"c"}, rules.NodeIDs{"b"}, false
	unreachable := rules.ListEntry{ID: 2, Node: "b", Silent: 24}
	learner := near(4, "d")
	learner.Learner = true
	catchingUp := rules.ListEntry{ID: 4, Node: "d", Learner: true}
	for _, tt := range []struct {
		name string
		lead rules.RaftID // the leader that reports the list
		list []rules.ListEntry
		want string
	}{
		{"all well", 1, []rules.ListEntry{near(1, "a"), near(2, "b"), near(3, "c")}, "a leads yes, b runs yes, c runs yes"},
		{"followers apart", 1, []rules.ListEntry{near(1, "a"), b, c},
			"a leads no: b and c cannot reach each other's raft port, b runs yes, c runs yes"},
		{"an older follower", 1, []rules.ListEntry{near(1, "a"), near(2, "b"), older},
			"a leads yes, not checked whether the other voters reach each other: the connections of c are not reported, b runs yes, c runs yes"},
		{"one away", 1, []rules.ListEntry{near(1, "a"), unreachable, near(3, "c")}, "a leads no: b is missing, b silent yes, c runs no: b is missing"},
		{"one away, and a copy", 1, []rules.ListEntry{near(1, "a"), unreachable, near(3, "c"), learner},
			"a leads no: b is missing, b silent; d takes its place in 8m yes, c runs no: b is missing, d up to date yes"},
		{"one that comes", 1, []rules.ListEntry{near(1, "a"), catchingUp}, "a leads no: it is the only voter, d copies the data yes"},
		{"two voters", 1, []rules.ListEntry{near(1, "a"), near(2, "b")},
			"a leads no: the others have no quorum without it, b runs no: the others have no quorum without it"},
		{"a leader that tells nothing", 0, []rules.ListEntry{{ID: 1, Node: "a"}, {ID: 2, Node: "b"}, {ID: 3, Node: "c"}},
			"a leads no: c is missing, b runs no: c is missing, c silent yes"},
		{"no leader", 0, []rules.ListEntry{{ID: 1, Node: "a"}, {ID: 4, Node: "d", Learner: true}}, "a silent no: no leader is known, d silent yes"},
	} {
		f := Facts{Phase: Running, Driver: &bootstrap.DriverStatus{List: tt.list, Leader: tt.lead}}
		if tt.name == "a leader that tells nothing" {
			f.Running, f.Member = true, embed.Status{ID: 2, Leader: 1}
			f.Driver.Nodes = []bootstrap.NodeStatus{{ID: "a", Responds: true}}
			for _, e := range tt.list {
				f.List = append(f.List, embed.MemberInfo{ID: uint64(e.ID), Name: e.Node})
			}
		}
		all := f.Members()
		all = all[:len(tt.list)] // the last is this node, which is on no list
		f.fillMemberStates(Status{Members: all})
		var got []string
		for _, m := range all {
			safe := "yes"
			if m.Unchecked != "" {
				safe += ", not checked " + m.Unchecked
			}
			if !m.SafeToStop {
				safe = "no: " + m.Needed
			}
			got = append(got, m.ID+" "+m.State+" "+safe)
		}
		if text := strings.Join(got, ", "); text != tt.want {
			t.Errorf("%s:\ngot  %s\nwant %s", tt.name, text, tt.want)
		}
	}
}

// Nodes of one machine are one machine, also where each has its own port.
func TestCountMachines(t *testing.T) {
	for _, c := range []struct {
		urls []string
		want int
	}{
		{nil, 0}, {[]string{""}, 0},
		{[]string{"https://127.0.0.1:7002", "https://127.0.0.1:7012", "https://[::1]:7022", "https://localhost:7"}, 1},
		{[]string{"https://10.0.0.1:4781", "https://10.0.0.1:4791"}, 1},
		{[]string{"https://10.0.0.1:4781", "https://10.0.0.2:4781", "https://BOX3:4781", "https://box3:4791"}, 3},
	} {
		var all []Member
		for _, u := range c.urls {
			all = append(all, Member{PeerURL: u})
		}
		if got := CountMachines(all); got != c.want {
			t.Errorf("%v: %d machines, want %d", c.urls, got, c.want)
		}
	}
	for want, join := range map[int][]string{0: nil, 1: {"127.0.0.1:7001", "127.0.0.1:7011"}, 2: {"10.0.0.1", "[2001:db8::1]", "2001:db8::1"}} {
		if got := CountHosts(join); got != want {
			t.Errorf("%v: %d machines, want %d", join, got, want)
		}
	}
}

func TestIsVoterOfSmallCluster(t *testing.T) {
	self, voter, learner := Member{Self: true, Role: "voter"}, Member{Role: "voter"}, Member{Role: "learner"}
	for _, tt := range []struct {
		name    string
		voters  int
		members []Member
		want    bool
	}{
		{"one machine", 3, []Member{self}, true},
		{"a pair", 3, []Member{self, learner}, true},
		{"its learner", 3, []Member{voter, {Self: true, Role: "learner"}}, false},
		{"voters: 1", 1, []Member{self, learner, {}}, true},
		{"three voters", 3, []Member{self, voter, voter}, false},
		{"a replacement asks to join", 3, []Member{self, voter, {}}, false},
		{"a replacement catches up", 3, []Member{self, voter, learner}, false},
		{"the third has left", 3, []Member{self, voter, {Phase: "left"}}, true},
	} {
		if got := (Facts{Voters: tt.voters}).IsVoterOfSmallCluster(tt.members); got != tt.want {
			t.Errorf("%s: got %v", tt.name, got)
		}
	}
}
