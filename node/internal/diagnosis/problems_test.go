package diagnosis

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
)

// TestDiagnose shows problems from the facts that cause them. It does not notice a code that has no row.
func TestDiagnose(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	good := Facts{Phase: Running, Running: true, Now: now,
		Member: embed.Status{ID: 1, Leader: 1, FreeBytes: 1 << 30, Quota: 512 << 20}}
	for _, tt := range []struct {
		name    string
		change  func(*Facts)
		code    string // "" = none
		why, do string
	}{
		{"all well", func(*Facts) {}, "", "", ""},
		{"starting without a leader", func(f *Facts) {
			f.Phase = Starting
			f.Running = false
			f.Member.Leader = 0
		}, "", "", ""},
		{"an election goes on", func(f *Facts) { f.Member.Leader, f.Leaderless = 0, LeaderlessGrace-1 }, "", "", ""},
		{"no leader", func(f *Facts) { f.Member.Leader, f.Leaderless = 0, LeaderlessGrace }, "no-quorum", "majority", "peer status"},
		{"little space", func(f *Facts) { f.Member.SpaceLow, f.Member.FreeBytes = true, 127<<20 }, "space-low", "127 MiB free", "df -h"},
		{"no inodes", func(f *Facts) { f.Member.SpaceLow, f.Member.FreeFiles = true, 3 }, "space-low", "3 more files", "df -i"},
		{"little space, stopped", func(f *Facts) { f.Phase, f.Member.SpaceLow = Stopped, true }, "", "", ""},
		{"a part has a problem", func(f *Facts) {
			f.Urgent = []problem.Problem{{Code: "data-gone", Why: "removed", Do: "put it back"}}
		}, "data-gone", "removed", "put it back"},
		{"and the node has stopped", func(f *Facts) { f.Phase, f.Urgent = Stopped, []problem.Problem{{Code: "data-gone"}} }, "", "", ""},
		{"quota", func(f *Facts) { f.Member.Alarms = []string{"NOSPACE"} }, "quota-exceeded", "512 MiB", "less than 384 MiB are in use"},
		{"etcd's own alarm", func(f *Facts) { f.Member.Alarms, f.Member.HardQuota = []string{"NOSPACE"}, true }, "quota-exceeded", "new locks wait", "delete"},
		{"the leader refuses a member", func(f *Facts) {
			f.Member.Refused, f.List = []uint64{2}, []embed.MemberInfo{{ID: 2, Name: "n2", Learner: true}}
		}, "history-conflict", "committed on n2", "cluster RPC port"},
		{"and the logs have been compared", func(f *Facts) {
			f.Member.Refused = []uint64{2}
			f.Driver = &bootstrap.DriverStatus{Problems: []problem.Problem{{Code: "history-differs-there", Why: "diverged", Do: "choose"}}}
		}, "history-differs-there", "diverged", "choose"},
		{"the leader refuses this one", func(f *Facts) { f.Member.RefusedBy = []uint64{2} }, "history-conflict", "this machine has committed", "either side"},
		{"corrupt alarm", func(f *Facts) { f.Member.Alarms = []string{"CORRUPT"} }, "data-corrupt", "disagree", "start the machines that are missing"},
		{"etcd lacks a field", func(f *Facts) {
			f.Member.Untested = &embed.UntestedEtcd{Missing: []string{"peerRt"}, Tested: "3.7.3"}
		}, "etcd-untested", "peerRt", "server/v3@v3.7.3"},
		{"and locks depend on it", func(f *Facts) {
			f.Member.Untested = &embed.UntestedEtcd{LocksAtRisk: true}
		}, "etcd-untested", "expire locks early", "go get"},
		{"etcd's connections are not found", func(f *Facts) {
			f.CannotRedirect, f.Driver = true, &bootstrap.DriverStatus{}
		}, "no-redirect", "linked with etcd", "go.mod"},
		{"one voter of three", func(f *Facts) { f.List, f.Driver = voters(); f.Voters = 3 }, "voter-alone", "were lost", `"voters" to 1`},
		{"one voter of one", func(f *Facts) { f.List, f.Driver = voters(); f.Voters = 1 }, "", "", ""},
		{"one voter of a pair", func(f *Facts) { f.List, f.Driver = voters(); f.Voters, f.Paired = 3, true }, "", "", ""},
		{"one voter without join", func(f *Facts) { f.List, _ = voters(); f.Voters = 3 }, "", "", ""},
		{"three voters of three", func(f *Facts) { f.List, f.Driver = voters(0, 0); f.Voters = 3 }, "", "", ""},
		{"nor are they needed alone", func(f *Facts) { f.CannotRedirect = true }, "", "", ""},
		{"clock", func(f *Facts) { f.Now = time.Unix(0, 0) }, "clock-wrong", "lost power", "set the clock"},
		{"certificate ended", func(f *Facts) { f.CertEnd = now }, "cert-expired", "could not be renewed", "renew certificates"},
		{"certificate still good", func(f *Facts) { f.CertEnd = now.Add(1) }, "", "", ""},
		{"died", func(f *Facts) {
			f.Phase = Stopped
			f.Dead = &problem.Error{Problem: problem.Problem{What: "log", Why: "no space", Do: "free some"}}
		}, "member-dead", "log: no space", "free some"},
		{"died untyped", func(f *Facts) { f.Phase = Stopped; f.Dead = errors.New("gone") }, "member-dead", "gone", "restart this process"},
		{"a voter is away", func(f *Facts) { f.List, f.Driver = voters(0, MissingGrace) }, "voter-missing",
			"degraded: one more failure loses quorum", "check the logs"},
		{"a voter has just died", func(f *Facts) { f.List, f.Driver = voters(0, 1) }, "voter-missing", "02: no response; degraded", "check the logs"},
		{"a voter restarts, which is no event", func(f *Facts) {
			f.List, f.Driver = voters(0, MissingGrace-1)
			f.UnreachableTimeout = MissingGrace
		}, "", "", ""},
		{"nobody was asked yet", func(f *Facts) { f.List, f.Driver = voters(0, 1); f.Driver.ProbedAt = time.Time{} }, "", "", ""},
		{"a learner is away", func(f *Facts) {
			f.List, f.Driver = voters(0, 0, 1)
			f.List[3].Learner = true
		}, "learner-missing", "has no vote", "check the logs"},
		{"one of five is away", func(f *Facts) { f.List, f.Driver = voters(0, MissingGrace, 0, 0) },
			"voter-missing", "tolerates one more failure", "peer status"},
		{"a voter is away, and the leader", func(f *Facts) { f.List, f.Driver = voters(0, MissingGrace); f.Member.Leader = 0 }, "", "", ""},
		{"raft does not reach a voter", func(f *Facts) {
			f.List, f.Driver = partitionedCluster(now)
			f.LeaderKnownFor = LeaderlessGrace
		}, "voter-cut-off", "degraded: one more failure loses quorum", "raft port"},
		{"a voter was without a leader as all were", func(f *Facts) {
			f.List, f.Driver = partitionedCluster(now.Add(-time.Second))
			f.LeaderKnownFor = LeaderlessGrace
		}, "", "", ""},
		{"no leader, and a voter says so too", func(f *Facts) {
			f.List, f.Driver = partitionedCluster(now)
			f.Member.Leader, f.Leaderless = 0, LeaderlessGrace
		}, "no-quorum", "3 of 3 voters", "raft port"},
		{"two voters do not answer, and raft has yet to notice", func(f *Facts) {
			f.List, f.Driver = voters(time.Second, time.Second)
			f.Driver.ProbedAt, f.LeaderKnownFor = now, time.Hour
		}, "no-quorum", "01, 02 unreachable", "start the missing ones"},
		{"they were asked before there was a leader", func(f *Facts) {
			f.List, f.Driver = voters(time.Second, time.Second)
			f.Driver.ProbedAt, f.LeaderKnownFor = now.Add(-3*time.Second), 2*time.Second
		}, "", "", ""},
		{"two voters have not answered for long, and raft goes on", func(f *Facts) {
			f.List, f.Driver = voters(MissingGrace, MissingGrace)
			f.Driver.ProbedAt, f.LeaderKnownFor = now, time.Hour
		}, "rpc-blocked", "raft still reaches a quorum", "cluster RPC port"},
		{"they were asked since the leader was lost", func(f *Facts) {
			f.List, f.Driver = voters(time.Second, time.Second)
			f.Driver.ProbedAt = now.Add(-time.Millisecond)
			f.Member.Leader = 0
			f.Leaderless = 2 * time.Millisecond
		}, "no-quorum", "01, 02 unreachable", "start the missing ones"},
		{"a TTL that etcd lengthens", func(f *Facts) {
			f.TTL, f.MinTTL = 2*time.Second, MinTTL(100*time.Millisecond, 1500*time.Millisecond)
		}, "ttl-lengthened", "1.5 election", `set "TTL" to 3s`},
		{"a TTL that it keeps", func(f *Facts) {
			f.TTL, f.MinTTL = 2*time.Second, MinTTL(100*time.Millisecond, time.Second)
		}, "", "", ""},
		{"own certificates", func(f *Facts) {
			f.Minor = []problem.Problem{{Code: "cert-expired", Why: "over", Do: "replace"}}
		}, "cert-expired", "over", "replace"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := good
			tt.change(&f)
			ps := diagnose(f)
			if ps == nil {
				t.Fatal("nil: JSON would say null")
			}
			if tt.code == "" {
				if len(ps) > 0 {
					t.Fatalf("problems = %v", ps)
				}
				return
			}
			if len(ps) != 1 || ps[0].Code != tt.code {
				t.Fatalf("problems = %+v, want %s", ps, tt.code)
			}
			if !strings.Contains(ps[0].Why, tt.why) || !strings.Contains(ps[0].Do, tt.do) {
				t.Errorf("problem = %+v, want why %q and do %q", ps[0], tt.why, tt.do)
			}
		})
	}
}

// voters returns a cluster of this member and one peer for each duration, which is how long it has been unreachable.
func voters(away ...time.Duration) ([]embed.MemberInfo, *bootstrap.DriverStatus) {
	list := []embed.MemberInfo{{ID: 1, Name: "00"}}
	d := bootstrap.DriverStatus{ProbedAt: time.Unix(1, 0)}
	for i, a := range away {
		id := fmt.Sprintf("%02d", i+1)
		list = append(list, embed.MemberInfo{ID: uint64(i + 2), Name: id})
		d.Nodes = append(d.Nodes, bootstrap.NodeStatus{ID: id, Responds: a == 0, RPCFor: a})
	}
	return list, &d
}

// partitionedCluster returns a cluster of three in which one peer reported having no leader at the given time.
func partitionedCluster(asked time.Time) ([]embed.MemberInfo, *bootstrap.DriverStatus) {
	list, d := voters(0, 0)
	d.ProbedAt, d.Nodes[0].Leaderless = asked, true
	return list, d
}

// Elections that begin and fail are blamed on slow disks. Without votes, a member is partitioned.
func TestElectionsFail(t *testing.T) {
	now := time.Now()
	for name, tt := range map[string]struct {
		voted time.Time
		slow  bool
	}{
		"votes go on":                {now.Add(-2 * time.Second), true},
		"the last leader's election": {now.Add(-8 * time.Second), false},
		"no vote":                    {time.Time{}, false},
	} {
		f := Facts{Running: true, Phase: Running, Now: now, Leaderless: 5 * time.Second, Voted: tt.voted, Member: embed.Status{ID: 1}}
		if _, slow := f.slowMemberProblem(); slow != tt.slow {
			t.Errorf("%s: member-slow is %t", name, slow)
		}
	}
}

// A slow member stays slow between two leaders, unless the cause is that too few voters respond.
func TestSlowBetweenLeaders(t *testing.T) {
	for name, tt := range map[string]struct {
		slow, othersAnswer, want bool
	}{
		"it was slow":              {slow: true, othersAnswer: true, want: true},
		"it was quick":             {othersAnswer: true},
		"the other voters are off": {slow: true},
	} {
		list, driver := voters(0, 0)
		for i := range driver.Nodes {
			driver.Nodes[i].Responds = tt.othersAnswer
		}
		f := Facts{
			Running:    true,
			Phase:      Running,
			Now:        time.Now(),
			Leaderless: time.Second,
			Slow:       tt.slow,
			Member:     embed.Status{ID: list[0].ID},
			List:       list,
			Driver:     driver,
		}
		if _, slow := f.slowMemberProblem(); slow != tt.want {
			t.Errorf("%s: member-slow is %t", name, slow)
		}
	}
}

// Reads and writes that have waited for an election are no sign of load or of a slow disk.
func TestQuorumReturns(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for led, want := range map[time.Duration]string{
		0:                   "[no-quorum]",
		LeaderlessGrace - 1: "[no-quorum]",
		LeaderlessGrace:     "[member-slow overloaded]",
	} {
		f := Facts{Running: true, Phase: Running, Now: now, LeaderKnownFor: led, Member: embed.Status{ID: 1, Leader: 1}}
		f.List, f.Driver = voters(0, 0)
		f.Majority = majority.Fact{Proven: now.Add(-time.Minute), Lost: majority.ErrUnreachable}
		f.Load.Overloaded = true
		var codes []string
		for _, p := range diagnose(f) {
			codes = append(codes, p.Code)
		}
		if fmt.Sprint(codes) != want {
			t.Errorf("%v after the election: %v, want %s", led, codes, want)
		}
	}
}

// Writes that wait for a missing voter are no sign of load.
func TestNoOverloadWhileQuorumSuspect(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	f := Facts{Running: true, Phase: Running, Now: now, LeaderKnownFor: time.Hour, Member: embed.Status{ID: 1, Leader: 1}}
	f.List, f.Driver = voters(time.Second)
	f.Driver.ProbedAt = now
	f.Majority = majority.Fact{Proven: now}
	f.Load.Overloaded = true
	if ps := diagnose(f); !slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == "no-quorum" }) ||
		slices.ContainsFunc(ps, func(p problem.Problem) bool { return p.Code == "overloaded" }) {
		t.Error(ps)
	}
}

func TestSuspectQuorumOutlastsLeader(t *testing.T) {
	r := Reporter{prev: Status{Quorum: true, Problems: []problem.Problem{{Code: "no-quorum"}}}}
	if got := r.debounceQuorumLoss(Status{}, time.Millisecond); len(got) != 1 {
		t.Errorf("after the leader has stepped down: %v", got)
	}
	if got := r.debounceQuorumLoss(Status{Quorum: true}, 0); len(got) != 0 {
		t.Errorf("after the voters have answered: %v", got)
	}
}
