package embed

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/embed/internal/inprocess"
)

// etcd itself sends copies of its database: to clients that ask for a snapshot, and to members
// that need entries which the log no longer has. Each copy keeps the file open until its reader
// has the last byte. The file cannot be rewritten (defragmented) meanwhile, so all copies are
// registered with inprocess.Rewrites.

// trackClientSnapshot answers a process that asks for a snapshot on the socket.
func (m *Member) trackClientSnapshot(next grpc.StreamHandler) grpc.StreamHandler {
	return func(srv any, ss grpc.ServerStream) error {
		ctx, cancel := context.WithCancelCause(ss.Context())
		defer cancel(nil)
		c, err := m.gates.Rewrites.Copying(ctx, func() { cancel(inprocess.ErrCutOff) })
		if err != nil {
			return status.FromContextError(err).Err()
		}
		defer c.End()
		return inprocess.CutOff(ctx, next(srv, &snapshotStream{&contextStream{ServerStream: ss, ctx: ctx}, c}))
	}
}

// snapshotStream is a stream whose SendMsg returns when the context ends, even if the receiver
// has stopped reading. gRPC's own SendMsg would keep blocking.
type snapshotStream struct {
	*contextStream
	reader *inprocess.FileCopy
}

func (s *snapshotStream) SendMsg(m any) error {
	sent := make(chan error, 1)
	go func() { sent <- s.contextStream.SendMsg(m) }() // ends at the latest when the stream ends
	select {
	case err := <-sent:
		s.reader.GoesOn()
		return err
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// snapshotTransport wraps the HTTP client by which etcd sends to other members.
type snapshotTransport struct {
	defrags *inprocess.Rewrites
	next    http.RoundTripper

	// database returns nil while etcd rewrites or replaces the database. It does not wait, because etcd may itself be
	// waiting for the copy's read transaction.
	database func() backend.Backend
}

// trackRaftSnapshots registers the copies for other members with Rewrites. That needs etcd's private HTTP
// client. If this version of etcd lacks that field, a rewrite does not see those copies, and blocks
// all calls until the copies end.
func (m *Member) trackRaftSnapshots() {
	if t := m.private.Pipeline; t != nil {
		c := &snapshotTransport{&m.gates.Rewrites, t, m.srv.Backend}
		if d := etcdpatch.DatabaseOf(m.srv); d != nil {
			c.database = d.Try
		}
		m.port.Route(t, c)
		t.RegisterProtocol("http", c)
	}
}

type trackedKey struct{}

// RoundTrip is called by etcd's own client, which sends the request unchanged if RoundTrip
// returns ErrSkipAltProtocol.
//
// When RoundTrip is called, the copy is already reading the database file. A rewrite that has just
// begun would wait for the copy while holding all of etcd's locks. So during a rewrite the copy is
// aborted, and raft asks for a new one.
func (t *snapshotTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Path != rafthttp.RaftSnapshotPrefix || req.Context().Value(trackedKey{}) != nil {
		return nil, http.ErrSkipAltProtocol
	}
	db := t.database()
	if db == nil {
		req.Body.Close()
		return nil, errDefragmenting
	}
	ctx, cancel := context.WithCancelCause(context.WithValue(req.Context(), trackedKey{}, true))
	reader, ok := t.defrags.CopiedAlready(func() { cancel(inprocess.ErrCutOff) })
	if !ok {
		cancel(nil)
		req.Body.Close()
		return nil, errDefragmenting
	}
	defer reader.End()
	out := req.Clone(ctx)
	out.Header.Set(snapshotSizeHeader, strconv.FormatInt(db.Size(), 10))
	out.Body = progressBody{req.Body, reader}
	resp, err := t.next.RoundTrip(out)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = cancelOnClose{resp.Body, cancel}
	return resp, nil
}

var errDefragmenting = errors.New("the database is being defragmented: the raft snapshot will be sent again afterwards")

type progressBody struct {
	io.ReadCloser
	reader *inprocess.FileCopy
}

func (b progressBody) Read(p []byte) (int, error) {
	b.reader.GoesOn()
	return b.ReadCloser.Read(p)
}

// cancelOnClose is a response body that cancels its request's context on Close.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (b cancelOnClose) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
