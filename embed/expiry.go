package embed

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A leader that was paused finds all leases overdue, although its successor has renewed them. etcd
// lists them once and then revokes sixteen at a time, and each lost revocation takes seconds to time
// out. If the member leads again meanwhile, the rest of the list ends leases whose holders still
// work under them.
//
// So the member ends overdue leases itself. A lease is overdue only in the raft term in which the
// leader found it so, and the revocation carries that term.

// expireLeases takes the expiry of leases over from etcd, and ends overdue ones until the member stops.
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
		case <-m.srv.ApplyWaitCommit(): // a member that lags would propose the same revocations again and again
		case <-m.ctx.Done():
			return
		}
		// etcd lists a lease again after its request timeout, 7 s by default. So a lost revocation is repeated.
		m.revokeExpired(m.filterExpired(listed))
	}
}

// revokeExpired is revokeInTerm for callers that will find the leases overdue again.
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

// filterExpired returns those of the listed leases that are overdue in a term in which this member leads.
//
// It reads the term first. A member forgets when leases expire as soon as it stops leading, and so before
// it can ask for votes again. Thus no expiry that it reads afterwards is from an earlier term.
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

// revokeInTerm proposes the end of the leases. This member must have led in that term. raft ignores a
// message of an earlier term than its own, so the revocations enter the log in that term or never. If
// another leader has renewed the leases meanwhile, its entries replace them.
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
