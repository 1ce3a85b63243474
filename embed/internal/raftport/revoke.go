package raftport

import (
	"bytes"
	"encoding/binary"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// revokedLeases returns the leases that a raft message proposes to revoke.
func revokedLeases(message []byte) (leases []int64) {
	if kind, ok := MessageType(message); ok && (kind != raftpb.MsgProp || !mayRevoke(message)) {
		return nil
	}
	var m raftpb.Message
	if proto.Unmarshal(message, &m) != nil {
		return nil // etcd itself will report the corrupt message
	}
	for _, e := range m.GetEntries() {
		var r pb.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &r) == nil && r.LeaseRevoke != nil {
			leases = append(leases, r.LeaseRevoke.ID)
		}
	}
	return leases
}

// mayRevoke reports whether a raft message may contain a revocation. It searches the bytes for the field of a
// revocation, and does not decode the message. Decoding would slow each forwarded write.
func mayRevoke(message []byte) (found bool) {
	const entries, data, leaseRevoke = 7, 4, 9
	valid := eachField(message, entries, func(entry []byte) bool {
		return eachField(entry, data, func(request []byte) bool {
			return eachField(request, leaseRevoke, func([]byte) bool { found = true; return true })
		})
	})
	return found || !valid
}

// eachField calls do with the content of each field with that number. It returns false if do does, or b is malformed.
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

// MessageType returns the type of an encoded raft message. It decodes only the first field, for speed: there may be
// thousands of other messages for each proposal.
func MessageType(message []byte) (raftpb.MessageType, bool) {
	number, kind, n := protowire.ConsumeTag(message)
	if number != 1 || kind != protowire.VarintType {
		return 0, false
	}
	v, n := protowire.ConsumeVarint(message[max(n, 0):])
	return raftpb.MessageType(v), n > 0
}

// FilterRevocations wraps the handler of the raft port, and drops revocations that no client requested. A member
// normally sends raft messages on streams that its peers have opened, and filters them itself. While those streams are
// closed, it sends each message as an HTTP request, and the receiver must filter. The receiver cannot know what clients
// requested, so it drops every revocation. That is safe: raft tolerates lost messages, and the lease still expires.
//
// onSend, if not nil, is called with each message that this member sends on such a stream.
func FilterRevocations(h http.Handler, isRequested func(lease int64) bool, onSend func(message []byte), log *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		switch {
		case strings.HasPrefix(req.URL.Path, rafthttp.RaftStreamPrefix+"/message/"):
			w = &filteringWriter{ResponseWriter: w, isRequested: isRequested, onSend: onSend, log: log}
		case req.URL.Path == rafthttp.RaftPrefix:
			body, err := io.ReadAll(req.Body)
			if err != nil {
				http.Error(w, "read raft message", http.StatusBadRequest)
				return
			}
			if leases := revokedLeases(body); len(leases) > 0 {
				log.Warn("dropped lease revocations from a member that is not the leader", "leases", leases)
				w.WriteHeader(http.StatusNoContent)
				return
			}
			req.Body = io.NopCloser(bytes.NewReader(body))
		}
		h.ServeHTTP(w, req)
	})
}

// filteringWriter writes the message stream to a peer. Each frame is eight bytes of length, then the message.
type filteringWriter struct {
	http.ResponseWriter
	isRequested func(lease int64) bool
	onSend      func(message []byte)
	log         *slog.Logger
	failed      bool   // the body is an error text, not frames
	partial     []byte // an incomplete frame
}

func (w *filteringWriter) WriteHeader(code int) {
	w.failed = code != http.StatusOK
	w.ResponseWriter.WriteHeader(code)
}

func (w *filteringWriter) Write(b []byte) (int, error) {
	if w.failed {
		return w.ResponseWriter.Write(b)
	}
	w.partial = append(w.partial, b...)
	for len(w.partial) >= 8 {
		size := binary.BigEndian.Uint64(w.partial)
		if uint64(len(w.partial)-8) < size {
			break
		}
		frame := w.partial[:8+size]
		if w.allows(frame[8:]) {
			if _, err := w.ResponseWriter.Write(frame); err != nil {
				return 0, err
			}
			if w.onSend != nil {
				w.onSend(frame[8:])
			}
		}
		w.partial = append(w.partial[:0], w.partial[8+size:]...)
	}
	return len(b), nil
}

func (w *filteringWriter) allows(message []byte) bool {
	for _, l := range revokedLeases(message) {
		if !w.isRequested(l) {
			w.log.Warn("did not revoke an expired lease: this member is no longer the leader", "lease", strconv.FormatInt(l, 16))
			return false
		}
	}
	return true
}

func (w *filteringWriter) Flush() { w.ResponseWriter.(http.Flusher).Flush() }
