package embed

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Propose hands raft a transaction that may have more operations and bytes than etcd accepts from
// a client. etcd checks those limits only when it receives a client's call. So every member
// applies the transaction. The limits for clients do not change.
//
// Propose does not wait for the result: a nil error means only that raft has the proposal, which may
// get lost. The caller learns the outcome from a key that the transaction writes. The caller must
// also make sure that the transaction writes no key twice.
func (m *Member) Propose(ctx context.Context, txn *pb.TxnRequest) error {
	if err := m.guard.checkWrite(); err != nil {
		return err
	}
	if m.gates.Quota.Corrupt() {
		return rpctypes.ErrCorrupt
	}
	return m.proposeUnchecked(ctx, txn)
}

// proposeUnchecked is like Propose, but ignores a lack of disk space and the CORRUPT alarm.
func (m *Member) proposeUnchecked(ctx context.Context, txn *pb.TxnRequest) error {
	// The request ID is 0. No other call waits for that ID, because etcd's own request IDs contain the
	// time.
	data, err := proto.Marshal(&pb.InternalRaftRequest{Header: &pb.RequestHeader{}, Txn: txn})
	if err != nil {
		return fmt.Errorf("propose a transaction: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	self := uint64(m.srv.MemberID())
	proposal := &raftpb.Message{Type: raftpb.MsgProp.Enum(), To: &self, From: &self, Entries: []*raftpb.Entry{{Data: data}}}
	if err := m.srv.Process(ctx, proposal); err != nil {
		return fmt.Errorf("propose a transaction: %w", err)
	}
	return nil
}
