package embed

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Propose hands raft a transaction that may have more operations and bytes than etcd takes from a
// client. etcd checks those limits only where a call is made, so every member applies it, also one
// of an older build. The limits of clients stay as they are.
//
// There is no answer: nil says only that raft has the proposal, which may get lost. The caller learns
// the outcome from a key that the transaction writes. It must also make sure that no key is written
// twice.
func (m *Member) Propose(ctx context.Context, txn *pb.TxnRequest) error {
	if err := m.guard.refusal(); err != nil {
		return err
	}
	// No call waits for the ID 0: etcd's own IDs have the time in them.
	data, err := proto.Marshal(&pb.InternalRaftRequest{Header: &pb.RequestHeader{}, Txn: txn})
	if err != nil {
		return fmt.Errorf("propose a transaction: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.life, cancel)()
	self := uint64(m.srv.MemberID())
	if err := m.srv.Process(ctx, &raftpb.Message{Type: raftpb.MsgProp.Enum(), To: &self, From: &self, Entries: []*raftpb.Entry{{Data: data}}}); err != nil {
		return fmt.Errorf("propose a transaction: %w", err)
	}
	return nil
}
