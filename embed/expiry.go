package embed

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// expireLeases takes lease expiry over from etcd, and revokes the leases that the lessor reports as expired.
func (m *Member) expireLeases() {
	if !m.private.CanGuardLeases() {
		return
	}
	// etcd's main loop has taken its channel before it applies an entry, and no lease expires before then.
	if first := m.srv.FirstCommitInTermNotify(); m.srv.AppliedIndex() == 0 {
		select {
		case <-first:
		case <-m.ctx.Done():
			return
		}
	}
	expired := m.private.Expired.Divert()
	for {
		var listed []*lease.Lease
		select {
		case listed = <-expired:
		case <-m.ctx.Done():
			return
		}
		select {
		case <-m.srv.ApplyWaitCommit(): // a lagging member would propose the same revocations repeatedly
		case <-m.ctx.Done():
			return
		}
		// etcd lists a lease again after its request timeout, 7 s by default. So a lost revocation is repeated.
		m.revokeExpired(m.filterExpired(listed))
	}
}

// revokeExpired is revokeInTerm for callers that retry by finding the leases expired again.
func (m *Member) revokeExpired(term uint64, ids []lease.LeaseID) {
	if err := m.revokeInTerm(term, ids); err != nil && m.ctx.Err() == nil {
		m.log.Warn("expired leases were not revoked; the member retries", "err", err)
	}
}

// leaderTerm returns raft's term, and whether this member leads in it.
func (m *Member) leaderTerm() (term uint64, leads bool) {
	s := m.private.Raft.Status()
	return s.GetTerm(), s.RaftState == raft.StateLeader
}

// filterExpired returns the listed leases that are expired in a term in which this member leads.
//
// It reads the term first. The lessor clears all expiry times as soon as the member steps down, and thus before it can
// campaign again. So no expiry time that is read afterwards is from an earlier term.
func (m *Member) filterExpired(listed []*lease.Lease) (term uint64, ids []lease.LeaseID) {
	term, leads := m.leaderTerm()
	if !leads {
		return 0, nil
	}
	for _, l := range listed {
		if current := m.private.Lessor.Lookup(l.ID); current != nil && current.Remaining() <= 0 {
			ids = append(ids, l.ID)
		}
	}
	return term, ids
}

// revokeInTerm proposes the revocation of the leases. This member must have led in that term. raft ignores messages
// from earlier terms, so the revocations enter the log in that term or never. If another leader has renewed the leases
// meanwhile, its entries replace them.
func (m *Member) revokeInTerm(term uint64, ids []lease.LeaseID) error {
	if len(ids) == 0 {
		return nil
	}
	if m.gates.Quota.Corrupt() {
		return rpctypes.ErrCorrupt
	}
	proposal := &raftpb.Message{Type: raftpb.MsgProp.Enum(), Term: &term}
	for _, id := range ids {
		// No call waits for the request ID 0.
		data, err := proto.Marshal(&pb.InternalRaftRequest{Header: &pb.RequestHeader{}, LeaseRevoke: &pb.LeaseRevokeRequest{ID: int64(id)}})
		if err != nil {
			return err
		}
		proposal.Entries = append(proposal.Entries, &raftpb.Entry{Data: data})
	}
	return m.private.Raft.Step(m.ctx, proposal)
}
