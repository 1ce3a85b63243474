package raftport

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	stats "go.etcd.io/etcd/server/v3/etcdserver/api/v2stats"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// An inbox is a fake raft node that collects messages.
type inbox chan *raftpb.Message

func (i inbox) Process(_ context.Context, m *raftpb.Message) error { i <- m; return nil }
func (inbox) IsIDRemoved(uint64) bool                              { return false }
func (inbox) ReportUnreachable(uint64)                             {}
func (inbox) ReportSnapshot(uint64, raft.SnapshotStatus)           {}

// recordingWriter records whether a stream was written to.
type recordingWriter struct {
	http.ResponseWriter
	used *atomic.Bool
}

func (w recordingWriter) Write(b []byte) (int, error) {
	w.used.Store(true)
	return w.ResponseWriter.Write(b)
}
func (w recordingWriter) Flush() { w.ResponseWriter.(http.Flusher).Flush() }

// connectTransports connects two of etcd's transports. The result sends messages over the stream of entries, and
// returns those that arrive.
func connectTransports(t *testing.T, pause time.Duration) func(...*raftpb.Message) []*raftpb.Message {
	t.Helper()
	arrived := make(inbox, 4096)
	var transports []*rafthttp.Transport
	var servers []*httptest.Server
	var used atomic.Bool
	for id := range types.ID(2) {
		transport := &rafthttp.Transport{
			Logger: zap.NewNop(), ID: id + 1, ClusterID: 1, Raft: arrived,
			ServerStats: stats.NewServerStats("", ""), LeaderStats: stats.NewLeaderStats(zap.NewNop(), ""),
		}
		if err := transport.Start(); err != nil {
			t.Fatal(err)
		}
		port := DedupProbes(transport.Handler(), pause)
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if id == 0 && strings.Contains(req.URL.Path, "/msgapp/") {
				w = recordingWriter{w, &used}
			}
			port.ServeHTTP(w, req)
		}))
		t.Cleanup(server.Close)
		transports, servers = append(transports, transport), append(servers, server)
	}
	for i, transport := range transports {
		transport.AddPeer(transports[1-i].ID, []string{"http://" + servers[1-i].Listener.Addr().String()})
		servers[i].Start() // only now does it know the other one
		t.Cleanup(transport.Stop)
	}
	send := func(messages ...*raftpb.Message) (got []*raftpb.Message) {
		last := appendAt(1000, 0, 0)
		transports[0].Send(append(slices.Clone(messages), last))
		for m := range arrived {
			if m.GetIndex() == last.GetIndex() {
				break
			}
			got = append(got, m)
		}
		return got
	}
	for !used.Load() { // etcd uses other transports until the stream is open
		send()
	}
	return send
}

// appendAt returns a MsgApp with n entries of the given size after index.
func appendAt(index uint64, n, size int) *raftpb.Message {
	one := new(uint64(1))
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: one, To: new(uint64(2)), Term: one, LogTerm: one, Index: &index, Commit: one}
	for i := range uint64(n) {
		m.Entries = append(m.Entries, &raftpb.Entry{Term: one, Index: new(index + i + 1), Data: make([]byte, size)})
	}
	return m
}

func TestRepeatedProbes(t *testing.T) {
	for name, c := range map[string]struct {
		pause      time.Duration
		size, want int
	}{
		"a large probe passes once": {time.Hour, minDedupSize, 1},
		"and again after the pause": {0, minDedupSize, 100},
		"a small one always passes": {time.Hour, 10, 100},
	} {
		t.Run(name, func(t *testing.T) {
			var probes []*raftpb.Message
			for i := range 100 { // the log grows meanwhile
				probes = append(probes, appendAt(5, 1+i/10, c.size))
			}
			if got := connectTransports(t, c.pause)(probes...); len(got) != c.want {
				t.Errorf("%d of 100 probes arrive, want %d", len(got), c.want)
			}
		})
	}
}

// etcd's stream leaves out the index of a message that continues the one before. An omission must not
// make the receiver compute another index.
func TestOmissionChangesNoMessage(t *testing.T) {
	send, random := connectTransports(t, time.Hour), rand.New(rand.NewPCG(1, 2))
	var sent []*raftpb.Message
	for i := range uint64(2000) {
		m := appendAt(random.Uint64N(3), random.IntN(3), minDedupSize)
		m.Commit = new(i) // identifies the message
		sent = append(sent, m)
	}
	got := send(sent...)
	if len(got) == len(sent) {
		t.Error("nothing was omitted")
	}
	next := uint64(0)
	for _, m := range got {
		if want := sent[m.GetCommit()]; m.GetCommit() < next || !proto.Equal(m, want) {
			t.Fatalf("message %d arrives with index %d; it was sent with %d, and %d is next", m.GetCommit(), m.GetIndex(), want.GetIndex(), next)
		}
		for ; next < m.GetCommit(); next++ {
			if sent[next].GetIndex() != sent[next-1].GetIndex() {
				t.Fatalf("message %d is lost, and repeats none", next)
			}
		}
		next++
	}
}

// A stream without large messages passes unchanged, however a later etcd divides or frames it.
func FuzzUnknownStream(f *testing.F) {
	f.Add([]byte("member not found\n"), []byte{17})
	f.Add([]byte("\x02\x00\x00\x00\x00\x00\x00\x00\x03abc\x00"), []byte{1, 8, 2, 1, 1})
	f.Add([]byte("\x01\x00\x00\x00\x00\x00\x00\x00\x0012345678\x02\x00"), []byte{1, 8, 8, 1, 1})
	f.Fuzz(func(t *testing.T, stream, sizes []byte) {
		var out bytes.Buffer
		p, at := probeFilter{out: &out, interval: time.Hour}, 0
		for _, size := range sizes {
			field := stream[at:min(at+int(size), len(stream))]
			at += len(field)
			if p.write(field) != nil {
				t.Fatal("a buffer has refused a write")
			}
		}
		if got := append(out.Bytes(), p.head...); !bytes.Equal(got, stream[:at]) {
			t.Errorf("%q became %q", stream[:at], got)
		}
	})
}
