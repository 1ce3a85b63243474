package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
)

// Every problem this package can show, from the facts that cause it. The
// constant list below fails when a code is added without a row.
func TestDiagnose(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	good := facts{phase: Running, running: true, now: now,
		member: embed.Status{ID: 1, Leader: 1, FreeBytes: 1 << 30, Quota: 512 << 20}}
	for _, tt := range []struct {
		name     string
		change   func(*facts)
		code     string // "" = none
		why, say string
	}{
		{"all well", func(*facts) {}, "", "", ""},
		{"starting without a leader", func(f *facts) { f.phase, f.running, f.member.Leader = Starting, false, 0 }, "", "", ""},
		{"an election goes on", func(f *facts) { f.member.Leader, f.leaderless = 0, leaderlessGrace-1 }, "", "", ""},
		{"no leader", func(f *facts) { f.member.Leader, f.leaderless = 0, leaderlessGrace }, "no-quorum", "majority", "peer status"},
		{"little space", func(f *facts) { f.member.SpaceLow, f.member.FreeBytes = true, 127<<20 }, "space-low", "127 MiB free", "df -h"},
		{"no inodes", func(f *facts) { f.member.SpaceLow, f.member.FreeFiles = true, 3 }, "space-low", "3 more files", "df -i"},
		{"little space, stopped", func(f *facts) { f.phase, f.member.SpaceLow = Stopped, true }, "", "", ""},
		{"a restore waits", func(f *facts) { f.running, f.holders = false, &now }, "restore-waits", "hold a lock", "--no-wait"},
		{"quota", func(f *facts) { f.member.Alarms = []string{"NOSPACE"} }, "quota-exceeded", "512 MiB", "less than 384 MiB are in use"},
		{"corrupt alarm", func(f *facts) { f.member.Alarms = []string{"CORRUPT"} }, "data-corrupt", "disagree", "etcdctl --endpoints unix:"},
		{"corrupt check", func(f *facts) { f.corrupt = errors.New("hash 1 and 2") }, "data-corrupt", "hash 1 and 2", "hashkv"},
		{"etcd's connections are not found", func(f *facts) { f.rigid, f.driver = true, &bootstrap.DriverStatus{} }, "no-redirect", "linked with etcd", "go.mod"},
		{"nor are they needed alone", func(f *facts) { f.rigid = true }, "", "", ""},
		{"clock", func(f *facts) { f.now = time.Unix(0, 0) }, "clock-wrong", "lost power", "set the clock"},
		{"certificate ended", func(f *facts) { f.certEnd = now }, "cert-expired", "could not be renewed", "renew certificates"},
		{"certificate still good", func(f *facts) { f.certEnd = now.Add(1) }, "", "", ""},
		{"died", func(f *facts) {
			f.phase = Stopped
			f.dead = &Error{Problem: Problem{What: "log", Why: "no space", Do: "free some"}}
		}, "member-dead", "log: no space", "free some"},
		{"died untyped", func(f *facts) { f.phase = Stopped; f.dead = errors.New("gone") }, "member-dead", "gone", "restart this process"},
		{"a voter is away", func(f *facts) { f.list, f.driver = voters(0, missingGrace) }, "voter-missing", "survives no further failure", "start what is missing"},
		{"a voter has just died", func(f *facts) { f.list, f.driver = voters(0, 1) }, "voter-missing", "02: no answer; the cluster works", "start what is missing"},
		{"a voter restarts, which is no event", func(f *facts) { f.list, f.driver = voters(0, missingGrace-1); f.patience = missingGrace }, "", "", ""},
		{"nobody was asked yet", func(f *facts) { f.list, f.driver = voters(0, 1); f.driver.Asked = time.Time{} }, "", "", ""},
		{"a learner is away", func(f *facts) { f.list, f.driver = voters(0, 0, 1); f.list[3].Learner = true }, "learner-missing", "has no vote", "start what is missing"},
		{"one of five is away", func(f *facts) { f.list, f.driver = voters(0, missingGrace, 0, 0) }, "voter-missing", "survives one further failure", "peer status"},
		{"a voter is away, and the leader", func(f *facts) { f.list, f.driver = voters(0, missingGrace); f.member.Leader = 0 }, "", "", ""},
		{"raft does not reach a voter", func(f *facts) { f.list, f.driver = cutOff(now); f.led = leaderlessGrace }, "voter-cut-off", "survives no further failure", "raft port"},
		{"a voter was without a leader as all were", func(f *facts) { f.list, f.driver = cutOff(now.Add(-time.Second)); f.led = leaderlessGrace }, "", "", ""},
		{"no leader, and a voter says so too", func(f *facts) {
			f.list, f.driver = cutOff(now)
			f.member.Leader, f.leaderless = 0, leaderlessGrace
		}, "no-quorum", "3 of 3 voters", "raft port"},
		{"two voters do not answer, and raft has yet to notice", func(f *facts) {
			f.list, f.driver = voters(time.Second, time.Second)
			f.driver.Asked, f.led = now, time.Hour
		}, "no-quorum", "01, 02 not answering", "start the missing ones"},
		{"they were asked before there was a leader", func(f *facts) {
			f.list, f.driver = voters(time.Second, time.Second)
			f.driver.Asked, f.led = now.Add(-3*time.Second), 2*time.Second
		}, "", "", ""},
		{"two voters have not answered for long, and raft goes on", func(f *facts) {
			f.list, f.driver = voters(missingGrace, missingGrace)
			f.driver.Asked, f.led = now, time.Hour
		}, "rpc-blocked", "raft still reaches a majority", "cluster RPC port"},
		{"they were asked since the leader was lost", func(f *facts) {
			f.list, f.driver = voters(time.Second, time.Second)
			f.driver.Asked, f.member.Leader, f.leaderless = now.Add(-time.Millisecond), 0, 2*time.Millisecond
		}, "no-quorum", "01, 02 not answering", "start the missing ones"},
		{"a TTL that etcd lengthens", func(f *facts) {
			f.ttl, f.leastTTL = 2*time.Second, Timing{Tick: 100 * time.Millisecond, Election: 1500 * time.Millisecond}.leastTTL()
		}, "ttl-lengthened", "1.5 election", "set TTL to 3s"},
		{"a TTL that it keeps", func(f *facts) {
			f.ttl, f.leastTTL = 2*time.Second, Timing{Tick: 100 * time.Millisecond, Election: time.Second}.leastTTL()
		}, "", "", ""},
		{"own certificates", func(f *facts) {
			f.tls = []Problem{{Code: "cert-expired", Why: "over", Do: "replace"}}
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
			if !strings.Contains(ps[0].Why, tt.why) || !strings.Contains(ps[0].Do, tt.say) {
				t.Errorf("problem = %+v, want why %q and do %q", ps[0], tt.why, tt.say)
			}
		})
	}
}

// voters is a cluster of this member and others, each of which has not answered
// for so long.
func voters(away ...time.Duration) ([]embed.MemberInfo, *bootstrap.DriverStatus) {
	list := []embed.MemberInfo{{ID: 1, Name: "00"}}
	d := bootstrap.DriverStatus{Asked: time.Unix(1, 0)}
	for i, a := range away {
		id := fmt.Sprintf("%02d", i+1)
		list = append(list, embed.MemberInfo{ID: uint64(i + 2), Name: id})
		d.Nodes = append(d.Nodes, bootstrap.NodeStatus{ID: id, RPC: a == 0, RPCFor: a})
	}
	return list, &d
}

// cutOff is a cluster of three in which one of the others said at that time that
// it knows no leader.
func cutOff(asked time.Time) ([]embed.MemberInfo, *bootstrap.DriverStatus) {
	list, d := voters(0, 0)
	d.Asked, d.Nodes[0].Leaderless = asked, true
	return list, d
}

func TestRenewalDue(t *testing.T) {
	end := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		end      time.Time
		lifetime time.Duration
		now      time.Time
		want     bool
	}{
		{time.Time{}, 0, end, false},
		{end, 3 * time.Hour, end.Add(-61 * time.Minute), false},
		{end, 3 * time.Hour, end.Add(-60 * time.Minute), true},
		{end, 3 * time.Hour, end.Add(time.Hour), true},
		{end, 3 * time.Hour, end.Add(-3*time.Hour - time.Second), false},
		{end.AddDate(10, 0, 0), 3 * time.Hour, end, true}, // the clock was ten years ahead
		{end, 3 * time.Hour, time.Unix(0, 0), false},      // it is wrong now
	} {
		if got := renewalDue(tt.end, tt.lifetime, tt.now); got != tt.want {
			t.Errorf("renewalDue(%v, %v, %v) = %v", tt.end, tt.lifetime, tt.now, got)
		}
	}
}
