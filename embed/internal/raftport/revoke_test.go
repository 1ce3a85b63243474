package raftport

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A revocation is found anywhere in a message, without false positives.
func TestRevokedLeases(t *testing.T) {
	requests := map[string]*pb.InternalRaftRequest{
		"put":    {Header: &pb.RequestHeader{ID: 9}, Put: &pb.PutRequest{Key: []byte("J\x02\x08\x07"), Value: []byte("v"), Lease: 7}},
		"grant":  {LeaseGrant: &pb.LeaseGrantRequest{TTL: 9, ID: 7}},
		"revoke": {Header: &pb.RequestHeader{ID: 9}, LeaseRevoke: &pb.LeaseRevokeRequest{ID: 7}},
		"empty":  {LeaseRevoke: &pb.LeaseRevokeRequest{}},
	}
	for _, tt := range []struct {
		entries []string
		want    []int64
	}{
		{nil, nil},
		{[]string{"put", "grant", "put"}, nil},
		{[]string{"revoke"}, []int64{7}},
		{[]string{"put", "revoke", "grant", "revoke"}, []int64{7, 7}},
		{[]string{"grant", "empty"}, []int64{0}},
	} {
		m := &raftpb.Message{Type: raftpb.MsgProp.Enum(), To: proto.Uint64(7), From: proto.Uint64(9)}
		for _, name := range tt.entries {
			data, err := proto.Marshal(requests[name])
			if err != nil {
				t.Fatal(err)
			}
			m.Entries = append(m.Entries, &raftpb.Entry{Term: proto.Uint64(3), Data: data})
		}
		message, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if got := revokedLeases(message); !slices.Equal(got, tt.want) {
			t.Errorf("%v: leases %v, want %v", tt.entries, got, tt.want)
		}
		if may := mayRevoke(message); may != (len(tt.want) > 0) {
			t.Errorf("%v: may revoke: %v", tt.entries, may)
		}
	}
}

func BenchmarkRevokes(b *testing.B) {
	m := &raftpb.Message{Type: raftpb.MsgProp.Enum()}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: make([]byte, 40), Value: make([]byte, 100)}}}
	data, err := proto.Marshal(&pb.InternalRaftRequest{Txn: &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{put}, 16)}})
	if err != nil {
		b.Fatal(err)
	}
	m.Entries = append(m.Entries, &raftpb.Entry{Data: data})
	message, err := proto.Marshal(m)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if revokedLeases(message) != nil {
			b.Fatal("a write is taken for a revocation")
		}
	}
}

// The stream passes byte for byte, however it is chunked, except for revocations that no client requested.
func TestFilteringWriter(t *testing.T) {
	message := func(kind raftpb.MessageType, r *pb.InternalRaftRequest) []byte {
		data, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		b, err := proto.Marshal(&raftpb.Message{Type: kind.Enum(), Entries: []*raftpb.Entry{{Data: data}}})
		if err != nil {
			t.Fatal(err)
		}
		return append(binary.BigEndian.AppendUint64(nil, uint64(len(b))), b...)
	}
	revoke := func(lease int64) *pb.InternalRaftRequest {
		return &pb.InternalRaftRequest{LeaseRevoke: &pb.LeaseRevokeRequest{ID: lease}}
	}
	var sent, want []byte
	for _, m := range []struct {
		bytes     []byte
		forwarded bool
	}{
		{message(raftpb.MsgHeartbeat, &pb.InternalRaftRequest{}), true},
		{message(raftpb.MsgProp, revoke(1)), false},
		{message(raftpb.MsgProp, revoke(2)), true}, // requested by a client
		{message(raftpb.MsgProp, revoke(3)), false},
		{message(raftpb.MsgProp, &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: make([]byte, 3000)}}), true},
		{message(raftpb.MsgApp, revoke(1)), true}, // a leader's
	} {
		sent = append(sent, m.bytes...)
		if m.forwarded {
			want = append(want, m.bytes...)
		}
	}
	isRequested := func(lease int64) bool { return lease == 2 }
	for _, size := range []int{1, 7, 8, 100, len(sent)} {
		respond := func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusOK)
			for b := sent; len(b) > 0; b = b[min(size, len(b)):] {
				if n, err := w.Write(b[:min(size, len(b))]); err != nil || n != min(size, len(b)) {
					t.Fatal(n, err)
				}
			}
		}
		w := httptest.NewRecorder()
		FilterRevocations(http.HandlerFunc(respond), isRequested, nil, slog.New(slog.DiscardHandler)).ServeHTTP(w,
			httptest.NewRequest("GET", rafthttp.RaftStreamPrefix+"/message/1f", nil))
		if !bytes.Equal(w.Body.Bytes(), want) {
			t.Errorf("written %d bytes at a time: %d bytes go out, want %d", size, w.Body.Len(), len(want))
		}
	}

	refuse := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "removed member", http.StatusGone) }
	w := httptest.NewRecorder()
	FilterRevocations(http.HandlerFunc(refuse), isRequested, nil, slog.New(slog.DiscardHandler)).ServeHTTP(w,
		httptest.NewRequest("GET", rafthttp.RaftStreamPrefix+"/message/1f", nil))
	if w.Code != http.StatusGone || w.Body.String() != "removed member\n" {
		t.Errorf("a refusal comes as %d %q", w.Code, w.Body)
	}

	// While the streams are not open, messages are posted and the receiver filters them.
	for lease, want := range map[int64]int{0: http.StatusTeapot, 2: http.StatusNoContent} {
		in := &pb.InternalRaftRequest{}
		if lease != 0 {
			in = revoke(lease)
		}
		body := message(raftpb.MsgProp, in)[8:]
		w := httptest.NewRecorder()
		FilterRevocations(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			var got bytes.Buffer
			got.ReadFrom(req.Body)
			if !bytes.Equal(got.Bytes(), body) {
				t.Errorf("%d bytes arrive of %d", got.Len(), len(body))
			}
			w.WriteHeader(http.StatusTeapot)
		}), isRequested, nil, slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest("POST", rafthttp.RaftPrefix, bytes.NewReader(body)))
		if w.Code != want {
			t.Errorf("a post that revokes lease %d: %d, want %d", lease, w.Code, want)
		}
	}
}
