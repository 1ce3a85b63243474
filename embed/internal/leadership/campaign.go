package leadership

import (
	"context"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/raft/v3/raftpb"
)

// CampaignAlone starts an election at once on a member that founds its cluster alone. Otherwise raft would wait for a
// random election timeout, up to 1.5 s with the usual timing. It sends MsgTimeoutNow, the message with which a leader
// transfers leadership. raft ignores that message until the member is a voter, so it is repeated for a while. After
// that, raft's own timer takes over.
//
// Only a new member may do this. raft panics at an election if a log entry was
// dropped from memory before raft learned that it is applied. Once the log has a
// hundred entries, etcd drops entries a moment before it tells raft that they are
// applied. A new member has only one entry.
func CampaignAlone(ctx context.Context, srv *etcdserver.EtcdServer) {
	const tries, pause = 20, 2 * time.Millisecond
	self := srv.MemberID()
	t := time.NewTicker(pause)
	defer t.Stop()
	for range tries {
		members := srv.Cluster().Members()
		soleVoter := len(members) == 1 && members[0].ID == self && !members[0].IsLearner
		if !soleVoter || srv.Leader() != 0 {
			return
		}
		id := uint64(self)
		err := srv.Process(ctx, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), To: &id, From: &id})
		if err != nil {
			return
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
	}
}
