package leadership

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func TestUnreachableLeader(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		rank      int
		leases    int64
		responses []time.Duration
		want      []time.Duration
	}{
		"the first in rank":      {0, 1, []time.Duration{100 * ms}, []time.Duration{1150 * ms}},
		"the second":             {1, 1, []time.Duration{100 * ms}, []time.Duration{1350 * ms}},
		"a learner":              {-1, 1, []time.Duration{100 * ms}, nil},
		"no short lease":         {0, 0, []time.Duration{100 * ms}, nil},
		"no leader yet":          {0, 1, nil, nil},
		"the leader is slow":     {0, 1, []time.Duration{100 * ms, 1090 * ms, 2080 * ms}, []time.Duration{3130 * ms}},
		"it returns in the turn": {1, 1, []time.Duration{100 * ms, 1300 * ms}, []time.Duration{2550 * ms}},
		"it falls silent twice":  {0, 1, []time.Duration{100 * ms, 1200 * ms}, []time.Duration{1150 * ms, 2250 * ms}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &heartbeatMonitor{epoch: time.Now()}
			s.shortLeases = func() int64 { return tt.leases }
			for _, at := range tt.responses {
				time.AfterFunc(at, s.recordResponse)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var campaigns []time.Duration
			s.run(ctx, time.Second, func() int { return tt.rank }, func() { campaigns = append(campaigns, time.Since(s.epoch)) })
			if !slices.Equal(campaigns, tt.want) {
				t.Errorf("%s: campaigns at %v, want %v", name, campaigns, tt.want)
			}
		})
	}
}

func TestResponsesResetHeartbeatMonitor(t *testing.T) {
	isResponse := map[raftpb.MessageType]bool{raftpb.MsgHeartbeatResp: true, raftpb.MsgAppResp: true, raftpb.MsgReadIndex: false, raftpb.MsgProp: false}
	for kind, want := range isResponse {
		h := NewFailover(Config{}, nil)
		h.heartbeats.epoch = h.heartbeats.epoch.Add(-time.Second)
		message, err := proto.Marshal(&raftpb.Message{Type: kind.Enum()})
		if err != nil {
			t.Fatal(err)
		}
		h.ObserveSent(message)
		if h.heartbeats.lastResponse.Load() > 0 != want {
			t.Errorf("%v counts as a response: %t", kind, !want)
		}
	}
}
