package embed

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/wait"
)

// A crash can lose the last commit index, though not its entries. A new leader therefore confirms no read until it has
// committed an entry of its own term. raft skips that rule for a sole voter, whose first reads could then miss
// acknowledged writes. So until it is ready, a sole voter serves no linearizable read, and confirms none for its learner.
// It needs no peer to become ready.
//
// Meanwhile it opens no raft stream, so that its peers post each message, and it can tell their types. All but
// MsgReadIndex must pass: its disk may have been rolled back to a time before the cluster grew.

// soleVoterPollInterval is how often a wait checks whether a leader or further voters have appeared.
const soleVoterPollInterval = 50 * time.Millisecond

// awaitSoleVoterCommit waits while mayLackCommit holds.
func (m *Member) awaitSoleVoterCommit(ctx context.Context) error {
	for m.mayLackCommit() {
		select {
		case <-m.srv.ReadyNotify():
		case <-time.After(soleVoterPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		case <-m.ctx.Done():
			return context.Cause(m.ctx)
		}
	}
	return nil
}

// mayLackCommit reports whether this member is a sole voter that is not ready, and follows nobody.
func (m *Member) mayLackCommit() bool {
	if wait.Closed(m.srv.ReadyNotify()) {
		return false
	}
	if leader := m.srv.Leader(); leader != 0 && leader != m.srv.MemberID() {
		return false
	}
	voters := slices.DeleteFunc(m.srv.Cluster().Members(), func(x *membership.Member) bool { return x.IsLearner })
	return len(voters) == 1 && voters[0].ID == m.srv.MemberID()
}

// soleVoterHandler delays the requests of peers that read this member's state.
func (m *Member) soleVoterHandler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if m.mayLackCommit() && (strings.HasPrefix(req.URL.Path, leasehttp.LeasePrefix) || isReadIndex(req)) {
			if err := m.awaitSoleVoterCommit(req.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
		}
		h.ServeHTTP(w, req)
	})
}

// isReadIndex reports whether req posts a MsgReadIndex. The body can be read again.
func isReadIndex(req *http.Request) bool {
	if req.URL.Path != rafthttp.RaftPrefix {
		return false
	}
	body, err := io.ReadAll(req.Body)
	if err != nil { // etcd's read fails too
		return false
	}
	req.Body = io.NopCloser(bytes.NewReader(body))
	var msg raftpb.Message
	return proto.Unmarshal(body, &msg) == nil && msg.GetType() == raftpb.MsgReadIndex
}
