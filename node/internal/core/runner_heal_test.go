package core

import (
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
)

// The simulation's scene raftSnapshotAwaitsComparison tests the same on whole nodes.
func TestLeaderRespondedSince(t *testing.T) {
	since := time.Now()
	before, after := since.Add(-time.Second), since.Add(time.Second)
	leader, follower, stopped := &rules.PeerStatus{RunningID: 1}, &rules.PeerStatus{RunningID: 2}, &rules.PeerStatus{}
	for _, tt := range []struct {
		name   string
		asked  time.Time
		leader rules.RaftID
		status *rules.PeerStatus
		want   bool
	}{
		{"the leader responded", after, 1, leader, true},
		{"the leader responded to an earlier round", before, 1, leader, false},
		{"no node responded", after, 1, nil, false},
		{"only a follower responded", after, 1, follower, false},
		{"no leader is known", after, 0, stopped, false},
	} {
		d := bootstrap.DriverStatus{ProbedAt: tt.asked, Leader: tt.leader, Nodes: []bootstrap.NodeStatus{{Status: tt.status}}}
		if got := leaderRespondedSince(d, since); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
