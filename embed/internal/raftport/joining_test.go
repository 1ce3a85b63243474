package raftport

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A joining member's publish entry waits until it has the data, so that it applies the entry itself. Its other messages
// are not delayed, or it would never get the data.
func TestPublishWaitsForSnapshot(t *testing.T) {
	message := func(kind raftpb.MessageType, r *pb.InternalRaftRequest) []byte {
		data, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		m, err := proto.Marshal(&raftpb.Message{Type: kind.Enum(), Entries: []*raftpb.Entry{{Data: data}}})
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	publish := message(raftpb.MsgProp, &pb.InternalRaftRequest{ClusterMemberAttrSet: &membershippb.ClusterMemberAttrSetRequest{Member_ID: 9}})
	put := message(raftpb.MsgProp, &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k")}})
	for _, tt := range []struct {
		name        string
		message     []byte
		streamAfter time.Duration // when the member opens its message stream; 0: never
		want        time.Duration
	}{
		{"makes itself known", publish, 100 * time.Millisecond, 100 * time.Millisecond},
		{"never gets the data", publish, 0, maxPublishDelay},
		{"writes", put, 0, 0},
		{"has no data yet", message(raftpb.MsgAppResp, &pb.InternalRaftRequest{}), 0, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, took := time.Now(), time.Duration(-1)
				h := DelayPublish(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
					if req.URL.Path == rafthttp.RaftPrefix {
						var got bytes.Buffer
						got.ReadFrom(req.Body)
						took = time.Since(began)
						if !bytes.Equal(got.Bytes(), tt.message) {
							t.Errorf("the message arrived as %q", got.Bytes())
						}
					}
				}))
				call := func(from, method, path string, body []byte) {
					req := httptest.NewRequest(method, path, bytes.NewReader(body))
					req.Header.Set("X-Server-From", from)
					h.ServeHTTP(httptest.NewRecorder(), req)
				}
				call("8", "GET", rafthttp.RaftStreamPrefix+"/message/8", nil) // of another member
				if tt.streamAfter > 0 {
					time.AfterFunc(tt.streamAfter, func() { call("9", "GET", rafthttp.RaftStreamPrefix+"/message/9", nil) })
				}
				call("9", "POST", rafthttp.RaftPrefix, tt.message)
				if took != tt.want {
					t.Errorf("the message arrived after %v, want %v", took, tt.want)
				}
			})
		})
	}
}
