package raftport

import (
	"bytes"
	"encoding/binary"
	"io"
	"log/slog"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// revokes returns the leases that a raft message wants the leader to end.
func revokes(message []byte) (leases []int64) {
	if kind, ok := MessageType(message); ok && (kind != raftpb.MsgProp || !mayRevoke(message)) {
		return nil
	}
	var m raftpb.Message
	if proto.Unmarshal(message, &m) != nil {
		return nil // etcd itself will report the damaged message
	}
	for _, e := range m.GetEntries() {
		var r pb.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &r) == nil && r.LeaseRevoke != nil {
			leases = append(leases, r.LeaseRevoke.ID)
		}
	}
	return leases
}

// mayRevoke reports whether a raft message may contain a revocation. It searches the bytes for the
// field of a revocation, and does not decode the message. Decoding would slow each forwarded write.
func mayRevoke(message []byte) (may bool) {
	const entries, data, leaseRevoke = 7, 4, 9
	whole := eachField(message, entries, func(entry []byte) bool {
		return eachField(entry, data, func(request []byte) bool {
			return eachField(request, leaseRevoke, func([]byte) bool { may = true; return true })
		})
	})
	return may || !whole
}

// eachField calls the function do with the content of each field that has the given number. It
// returns false if that function returns false, or if b is damaged.
func eachField(b []byte, number protowire.Number, do func([]byte) bool) bool {
	for len(b) > 0 {
		found, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return false
		}
		size := protowire.ConsumeFieldValue(found, kind, b[n:])
		if size < 0 {
			return false
		}
		if found == number && kind == protowire.BytesType {
			if content, _ := protowire.ConsumeBytes(b[n:]); !do(content) {
				return false
			}
		}
		b = b[n+size:]
	}
	return true
}

// MessageType returns the type of an encoded raft message. It decodes only the first
// field, for speed: there may be thousands of other messages for each proposal.
func MessageType(message []byte) (raftpb.MessageType, bool) {
	number, kind, n := protowire.ConsumeTag(message)
	if number != 1 || kind != protowire.VarintType {
		return 0, false
	}
	v, n := protowire.ConsumeVarint(message[max(n, 0):])
	return raftpb.MessageType(v), n > 0
}

// KeepLeases wraps the handler of the raft port, and drops revocations that no client
// asked for. A member normally sends its raft messages on streams that the other members
// have opened, and filters the messages itself. While those streams are closed, the
// member sends each message as an HTTP request, and the receiver must filter. The
// receiver cannot know what clients asked for, so it drops every revocation. That is
// safe: raft allows any message to be lost, and the lease then expires by its TTL.
//
// isAsked reports whether a client wants that lease ended. sent, if not nil, is called with
// each message that this member sends on such a stream.
func KeepLeases(h http.Handler, isAsked func(lease int64) bool, sent func(message []byte), log *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch {
		case strings.HasPrefix(q.URL.Path, rafthttp.RaftStreamPrefix+"/message/"):
			w = &outgoing{ResponseWriter: w, isAsked: isAsked, sent: sent, log: log}
		case q.URL.Path == rafthttp.RaftPrefix:
			body, err := io.ReadAll(q.Body)
			if err != nil {
				http.Error(w, "read raft message", http.StatusBadRequest)
				return
			}
			if leases := revokes(body); len(leases) > 0 {
				log.Warn("dropped lease revocations from a member that is not the leader", "leases", leases)
				w.WriteHeader(http.StatusNoContent)
				return
			}
			q.Body = io.NopCloser(bytes.NewReader(body))
		}
		h.ServeHTTP(w, q)
	})
}

// outgoing is the answer to another member's request for messages. It consists of
// frames: eight bytes of length, then the message.
type outgoing struct {
	http.ResponseWriter
	isAsked func(lease int64) bool
	sent    func(message []byte)
	log     *slog.Logger
	refused bool   // the body is an error text, not frames
	begun   []byte // a frame that is not whole yet
}

func (w *outgoing) WriteHeader(code int) {
	w.refused = code != http.StatusOK
	w.ResponseWriter.WriteHeader(code)
}

func (w *outgoing) Write(b []byte) (int, error) {
	if w.refused {
		return w.ResponseWriter.Write(b)
	}
	w.begun = append(w.begun, b...)
	for len(w.begun) >= 8 {
		size := binary.BigEndian.Uint64(w.begun)
		if uint64(len(w.begun)-8) < size {
			break
		}
		frame := w.begun[:8+size]
		if w.lets(frame[8:]) {
			if _, err := w.ResponseWriter.Write(frame); err != nil {
				return 0, err
			}
			if w.sent != nil {
				w.sent(frame[8:])
			}
		}
		w.begun = append(w.begun[:0], w.begun[8+size:]...)
	}
	return len(b), nil
}

func (w *outgoing) lets(message []byte) bool {
	for _, l := range revokes(message) {
		if !w.isAsked(l) {
			w.log.Warn("did not revoke an expired lease: this member is no longer the leader", "lease", l)
			return false
		}
	}
	return true
}

func (w *outgoing) Flush() { w.ResponseWriter.(http.Flusher).Flush() }
