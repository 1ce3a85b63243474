package embed

import (
	"context"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/quorate/quorate/internal/wait"
)

// A crash can lose the last commit index, though not its entries. A new leader therefore confirms no read until it has
// committed an entry of its own term. raft skips that rule for a sole voter, whose first reads could then miss
// acknowledged writes. So until it is ready, a sole voter serves no linearizable read, and takes no message from its
// learner, which may ask it to confirm one. It needs no peer to become ready.

// soleVoterPollInterval is how often a wait checks whether the log has brought further voters.
const soleVoterPollInterval = 50 * time.Millisecond

// awaitSoleVoterCommit returns once this member is ready, or is not the sole voter.
func (m *Member) awaitSoleVoterCommit(ctx context.Context) error {
	for ready := m.srv.ReadyNotify(); !wait.Closed(ready) && m.isSoleVoter(); {
		select {
		case <-ready:
		case <-time.After(soleVoterPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		case <-m.ctx.Done():
			return context.Cause(m.ctx)
		}
	}
	return nil
}

func (m *Member) isSoleVoter() bool {
	voters := slices.DeleteFunc(m.srv.Cluster().Members(), func(x *membership.Member) bool { return x.IsLearner })
	return len(voters) == 1 && voters[0].ID == m.srv.MemberID()
}

// soleVoterHandler delays the raft messages that arrive outside a stream.
func (m *Member) soleVoterHandler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path == rafthttp.RaftPrefix {
			if err := m.awaitSoleVoterCommit(req.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		h.ServeHTTP(w, req)
	})
}
