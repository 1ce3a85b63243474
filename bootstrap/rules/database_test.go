package rules_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// The leader publishes each member's size, and remembers that of an unreachable one.
func TestDatabases(t *testing.T) {
	const large, usual = 2 << 30, rules.DefaultDatabase
	lines := func(a, b, c int64) string {
		return fmt.Sprintf("%s %d\n%s %d\n%s %d\n", nodeID('a'), a, nodeID('b'), b, nodeID('c'), c)
	}
	c := newGovernCase()
	for i, step := range []struct {
		do   func()
		want string
	}{
		{func() {}, ""},
		{func() { c.v.Database, c.v.Nodes[0].Status.Database = large, large }, lines(large, large, usual)},
		{func() { c.v.Nodes[1].Status.Database = large }, lines(large, large, large)},
		{func() { c.setUnreachable(1) }, lines(large, large, large)},
		{func() { c.l.Databases = "" }, lines(large, usual, large)},
		{func() { c.v.Database, c.v.Nodes[1].Status.Database = 0, 0 }, ""},
	} {
		step.do()
		c.l.Databases = rules.Databases(c.s, c.v, c.l)
		if c.l.Databases != step.want {
			t.Errorf("step %d: %q, want %q", i, c.l.Databases, step.want)
		}
	}
}

// A node whose database is too small for the data is not admitted, and keeps nobody else out.
func TestSmallQuotaIsNotAdmitted(t *testing.T) {
	c := newGovernCase()
	c.v.Database = 2 << 30
	c.l.Quota = 2 << 30
	c.l.Used = 100 << 20
	c.addApplicant('d')
	if step, _ := rules.Govern(c.s, c.v, c.l); step.Kind != rules.StepAdmit {
		t.Errorf("with little data: %+v", step)
	}
	c.l.Used = 1 << 30
	if step, why := rules.Govern(c.s, c.v, c.l); step.Kind != rules.StepNone || len(why) != 1 || why[0].Problem().Code != "database-small" {
		t.Errorf("with much data: %+v, %+v", step, why)
	}
	c.addApplicant('e').Database = 2 << 30
	if step, _ := rules.Govern(c.s, c.v, c.l); step.Kind != rules.StepAdmit || step.Node != nodeID('e') {
		t.Errorf("with a second node: %+v", step)
	}
}

// A node with a larger database names the members that lack it.
func TestDatabaseDiffers(t *testing.T) {
	c := newGovernCase()
	c.v.Data = rules.DataPresent
	c.v.Database = 2 << 30
	c.v.Nodes[0].Status.Database = 2 << 30
	notices := slices.DeleteFunc(rules.Decide(c.s, c.v).Notices, func(r rules.Reason) bool { return r.Code != "database-differs" })
	if len(notices) != 1 || notices[0].Nodes[0].ID != nodeID('c') {
		t.Errorf("notices: %+v", notices)
	}
}

// Of five listed machines, only three in one cluster are a majority.
func TestGathered(t *testing.T) {
	for _, tt := range []struct {
		name       string
		do         func(c *governCase)
		have, want int
	}{
		{"three members", func(*governCase) {}, 3, 3},
		{"one is silent", func(c *governCase) { c.setUnreachable(1) }, 2, 3},
		{"one is of another cluster", func(c *governCase) { c.v.Nodes[0].Status.Member = rules.Hash{1} }, 2, 3},
		{"a member is not listed", func(c *governCase) { c.addMember('f', 9) }, 3, 3},
		{"one waits for its place", func(c *governCase) { c.addApplicant('d') }, 3, 3},
		{"one waits, and there are few places", func(c *governCase) { c.addApplicant('d'); c.v.Voters = 1 }, 4, 3},
		{"an open list", func(c *governCase) { c.v.Join = []string{rules.OpenList} }, 3, 2},
	} {
		c := newGovernCase()
		for _, n := range "abcde" {
			c.v.Seeds = append(c.v.Seeds, rules.Seed{Addr: founder("", hostOf(byte(n))).Gossip, Responder: nodeID(byte(n))})
		}
		tt.do(c)
		if have, want := rules.Gathered(c.s, c.v); have != tt.have || want != tt.want {
			t.Errorf("%s: %d of %d", tt.name, have, want)
		}
	}
}

// The voters are a, which leads, b and c. The learner is d, and e applies. Other listed machines have not started.
func TestRoomForJoinList(t *testing.T) {
	promote := func(c *governCase) { c.l.List[3].Learner = false }
	for _, tt := range []struct {
		name, listed string
		do           func(c *governCase)
		want         string // kind and node
	}{
		{"an unlisted learner", "aex", func(*governCase) {}, "remove d"},
		{"the listed applicant comes first", "afx", func(c *governCase) { c.l.List = c.l.List[:3]; c.addApplicant('f').RaftID = 9 }, "admit f"},
		{"a listed learner replaces a voter", "dex", func(*governCase) {}, "promote d"},
		{"that voter is not listed", "dex", promote, "remove c"},
		{"nor is it the leader", "bcdewxy", func(c *governCase) { c.v.Voters = 5 }, ""},
		{"the applicant is not listed", "axy", func(*governCase) {}, ""},
		{"the members are a majority", "abe", func(*governCase) {}, ""},
		{"the data is not restored", "aex", func(c *governCase) { c.l.Gathering = false }, ""},
		{"no replacement could be admitted", "aex", func(c *governCase) { c.l.Outgrown = true }, ""},
		{"an open list", "aex", func(c *governCase) { c.v.Join = []string{rules.OpenList} }, ""},
	} {
		c := newGovernCase()
		for _, n := range []byte(tt.listed) {
			c.v.Seeds = append(c.v.Seeds, rules.Seed{Addr: founder("", hostOf(n)).Gossip, Responder: nodeID(n)})
		}
		c.l.Gathering = true
		c.addLearner('d', true)
		c.addApplicant('e')
		tt.do(c)
		got := ""
		if step, _ := rules.Govern(c.s, c.v, c.l); step.Kind != rules.StepNone {
			got = string(step.Kind) + " " + letterOf(step.Node)
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}
