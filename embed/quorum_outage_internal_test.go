package embed

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Writes that were rejected while the leader was unreachable do not count as overload once it is back.
func TestRecoveryPeriodAfterOutage(t *testing.T) {
	const election = time.Hour // so only the outage counts
	response, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(2)), To: new(uint64(1))})
	if err != nil {
		t.Fatal(err)
	}
	var p quorumChecker
	p.observeSent(response)
	if p.inOutage(election) {
		t.Error("the first heartbeat counts as the end of an outage")
	}
	p.lastHeartbeat.Store(new(time.Now().Add(-2 * outageThreshold)))
	link, _ := proto.Marshal(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()})
	p.observeSent(link)
	if p.resumedAt.Load() != nil {
		t.Error("a heartbeat of the stream counts as the leader's")
	}
	p.observeSent(response)
	if !p.inOutage(election) {
		t.Error("the outage is forgotten with the next heartbeat")
	}
	p.resumedAt.Store(new(time.Now().Add(-recoveryPeriod)))
	if p.inOutage(election) {
		t.Error("the outage hides overload permanently")
	}
}

func TestOutageOfOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const election = time.Second
		var p quorumChecker
		p.record.RecordRequest()
		time.Sleep(election)
		if p.inOutage(election) {
			t.Error("a read that waits for the backlog counts as an outage")
		}
		time.Sleep(2 * election)
		if !p.inOutage(election) {
			t.Error("the leader gets no request, and that counts as load")
		}
		time.Sleep(election)
		p.record.Proved()
		if !p.isRecovering() {
			t.Error("the outage is forgotten with the first response")
		}
	})
}
