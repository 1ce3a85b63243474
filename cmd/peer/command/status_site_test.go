package command

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

func TestStatusOfTheSite(t *testing.T) {
	low, clock := node.Problem{Code: "space-low", What: "full\x1b[2J", Why: "20 MiB",
		Do: "free space"}, node.Problem{Code: "clock-wrong", What: "1970", Why: "not set", Do: "set it"}
	s := node.Status{Name: "a", Cluster: "acme", Phase: node.Running, Quorum: true, Others: []node.MachineProblems{
		{Name: "b", Known: true, Problems: []node.Problem{low, clock}, More: 2},
		{Name: "c", Known: true, Problems: []node.Problem{clock}}, {Name: "d"}, {Name: "e", Known: true},
	}}
	if got := statusSummary(s, testNow); got != "needs attention: node a of cluster acme is running, quorum yes, problems on b, c" ||
		!s.Health().Well || !strings.HasSuffix(headline(s), ", problems on b, c") {
		t.Errorf("%s; %s; %+v", got, headline(s), s.Health())
	}
	s.Problems = []node.Problem{clock}
	want := `needs attention: node a of cluster acme is running, quorum yes, 1 problem, problems on b

problem clock-wrong: 1970
  why: not set
  do:  set it
  also reported by b, c

on b: problem space-low: "full\x1b[2J"
  why: 20 MiB
  do:  on b: free space

on b: 2 more; see them there: peer status

status unknown: d (no report has arrived)
`
	if got := statusTable(s, testNow); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	s.Problems, s.Others = nil, s.Others[2:]
	if got := statusSummary(s, testNow); !strings.HasPrefix(got, "in order: ") {
		t.Errorf("beside a machine without a report: %s", got)
	}
}

func TestStatusNamesAReplacedMachineOnce(t *testing.T) {
	s := node.Status{Others: []node.MachineProblems{{ID: "old", Name: "n1"}, {ID: "new", Name: "n1"}, {Name: "n4"}}}
	if got := statusTable(s, testNow); !strings.Contains(got, "status unknown: n1, n4 (") {
		t.Error(got)
	}
}

// A healed machine may be a proxy node, which has no replica.
func TestStatusClaimsNoReplicaAfterHealing(t *testing.T) {
	s := node.Status{ServedBy: "n1", Healed: &testNow, Others: []node.MachineProblems{{Name: "n2", Healed: &testNow}}}
	if got := statusTable(s, testNow); strings.Count(got, "healed itself") != 2 || strings.Contains(got, "copy") {
		t.Error(got)
	}
}

func TestShowHung(t *testing.T) {
	all := []node.HungCallback{
		{Kind: "queue", Name: "jobs", Machine: "b", Owner: "b:7", Count: 2, Since: testNow.Add(-time.Minute)},
		{Kind: "queue", Name: "mail"}, {Kind: "lock", Name: "jobs"},
	}
	var b strings.Builder
	hungTable(&b, all, "topic", "jobs", testNow)
	if b.Len() > 0 {
		t.Errorf("of another recipe:\n%s", &b)
	}
	hungTable(&b, all, "queue", "jobs", testNow)
	if !strings.HasPrefix(b.String(), "\nHUNG CALLBACKS  NAME  MACHINE  PROCESS  DURATION\n2               jobs  b        b:7      1m0s\n\n") {
		t.Error(&b)
	}
}
