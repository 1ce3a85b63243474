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
)

// A member answers on its socket once it has applied the log entry that publishes its name. A
// joining member proposes that entry as soon as it hears from the leader. If the leader then
// sends a copy of the data, the copy may already contain the entry. The member then never
// applies it. etcd tries again after seven seconds; until then no caller gets an answer.
//
// So the leader accepts that entry only when the member has the data. The leader learns that the
// member has the data when the member opens its stream for raft messages: without the data, the
// member does not know the other members and opens no stream.
type joining struct {
	mu    sync.Mutex
	asked map[string]chan struct{} // by member ID; closed once that member has asked the local member for messages
}

// of returns a channel that is closed once that member has asked for messages.
func (c *joining) of(id string) chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked[id] == nil {
		if c.asked == nil {
			c.asked = map[string]chan struct{}{}
		}
		c.asked[id] = make(chan struct{})
	}
	return c.asked[id]
}

func (c *joining) came(id string) {
	asked := c.of(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !closed(asked) {
		close(asked)
	}
}

// joiningMost is the longest wait for the member's data. It is shorter than the timeout after which
// etcd considers the proposal lost. The wait blocks one of the four connections that the member uses
// before its streams are open.
const joiningMost = 5 * time.Second

// AfterData wraps the handler of the raft port; see joining.
func AfterData(h http.Handler) http.Handler {
	c := &joining{}
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		from := q.Header.Get("X-Server-From")
		switch {
		case strings.HasPrefix(q.URL.Path, rafthttp.RaftStreamPrefix+"/message/"):
			c.came(from)
		case q.URL.Path == rafthttp.RaftPrefix && !closed(c.of(from)):
			body, err := io.ReadAll(q.Body)
			if err != nil {
				http.Error(w, "read raft message", http.StatusBadRequest)
				return
			}
			if makesKnown(body) {
				select {
				case <-c.of(from):
				case <-time.After(joiningMost):
				case <-q.Context().Done():
				}
			}
			q.Body = io.NopCloser(bytes.NewReader(body))
		}
		h.ServeHTTP(w, q)
	})
}

// makesKnown reports whether a raft message proposes the entry that publishes a member's name.
func makesKnown(message []byte) bool {
	if kind, ok := MessageType(message); ok && kind != raftpb.MsgProp {
		return false
	}
	var m raftpb.Message
	if proto.Unmarshal(message, &m) != nil {
		return false // etcd itself will report the damaged message
	}
	for _, e := range m.GetEntries() {
		var r pb.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &r) == nil && r.ClusterMemberAttrSet != nil {
			return true
		}
	}
	return false
}
