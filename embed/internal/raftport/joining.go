package raftport

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/wait"
)

// joinTracker records which members have their initial data.
//
// A member serves its socket once it has applied the log entry that publishes its name. A joining member proposes that
// entry as soon as it hears from the leader. If the leader's raft snapshot already contains the entry, the member never
// applies it, and serves nobody until etcd retries after seven seconds.
//
// So the leader delays that proposal until the member opens its stream for raft messages. Without the data, a member
// does not know its peers, and opens no stream.
type joinTracker struct {
	mu     sync.Mutex
	opened map[string]chan struct{} // by member ID
}

// streamOpened returns a channel that is closed once that member has opened its message stream.
func (t *joinTracker) streamOpened(id string) chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.opened[id] == nil {
		if t.opened == nil {
			t.opened = map[string]chan struct{}{}
		}
		t.opened[id] = make(chan struct{})
	}
	return t.opened[id]
}

func (t *joinTracker) markStreamOpened(id string) {
	opened := t.streamOpened(id)
	t.mu.Lock()
	defer t.mu.Unlock()
	if !wait.Closed(opened) {
		close(opened)
	}
}

// maxPublishDelay is the longest wait for the member's data. It is shorter than the timeout after which etcd considers
// the proposal lost. The wait blocks one of the four connections that the member uses before its streams are open.
const maxPublishDelay = 5 * time.Second

// DelayPublish wraps the handler of the raft port; see joinTracker.
func DelayPublish(h http.Handler) http.Handler {
	joins := &joinTracker{}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		from := req.Header.Get("X-Server-From")
		switch {
		case strings.HasPrefix(req.URL.Path, rafthttp.RaftStreamPrefix+"/message/"):
			joins.markStreamOpened(from)
		case req.URL.Path == rafthttp.RaftPrefix && !wait.Closed(joins.streamOpened(from)):
			body, err := io.ReadAll(req.Body)
			if err != nil {
				http.Error(w, "read raft message", http.StatusBadRequest)
				return
			}
			if isPublishProposal(body) {
				select {
				case <-joins.streamOpened(from):
				case <-time.After(maxPublishDelay):
				case <-req.Context().Done():
				}
			}
			req.Body = io.NopCloser(bytes.NewReader(body))
		}
		h.ServeHTTP(w, req)
	})
}

// isPublishProposal reports whether a raft message proposes the entry that publishes a member's name.
func isPublishProposal(message []byte) bool {
	if kind, ok := MessageType(message); ok && kind != raftpb.MsgProp {
		return false
	}
	var m raftpb.Message
	if proto.Unmarshal(message, &m) != nil {
		return false // etcd itself will report the corrupt message
	}
	for _, e := range m.GetEntries() {
		var r pb.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &r) == nil && r.ClusterMemberAttrSet != nil {
			return true
		}
	}
	return false
}
