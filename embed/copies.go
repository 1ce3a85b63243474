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

// sendCopy answers a process that asks for a snapshot on the socket.
func (m *Member) sendCopy(next grpc.StreamHandler) grpc.StreamHandler {
	return func(srv any, ss grpc.ServerStream) error {
		ctx, cut := context.WithCancelCause(ss.Context())
		defer cut(nil)
		c, err := m.gates.Rewrites.Copying(ctx, func() { cut(inprocess.ErrCutOff) })
		if err != nil {
			return status.FromContextError(err).Err()
		}
		defer c.End()
		return inprocess.CutOff(ctx, next(srv, &copyStream{&boundStream{ServerStream: ss, ctx: ctx}, c}))
	}
}

// copyStream is a stream whose SendMsg returns when the context ends, even if the receiver
// has stopped reading. gRPC's own SendMsg would keep blocking.
type copyStream struct {
	*boundStream
	of *inprocess.FileCopy
}

func (s *copyStream) SendMsg(m any) error {
	sent := make(chan error, 1)
	go func() { sent <- s.boundStream.SendMsg(m) }() // ends at the latest when the stream ends
	select {
	case err := <-sent:
		s.of.GoesOn()
		return err
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// memberCopies wraps the HTTP client by which etcd sends to other members.
type memberCopies struct {
	of  *inprocess.Rewrites
	via http.RoundTripper

	// database returns nil while etcd rewrites or replaces the database. It does not wait, because etcd may itself be
	// waiting for the copy's read transaction.
	database func() backend.Backend
}

// watchCopies registers the copies for other members with Rewrites. That needs etcd's private HTTP
// client. If this version of etcd lacks that field, a rewrite does not see those copies, and blocks
// all calls until the copies end.
func (m *Member) watchCopies() {
	if t := m.private.Pipeline; t != nil {
		c := &memberCopies{&m.gates.Rewrites, t, m.srv.Backend}
		if d := etcdpatch.DatabaseOf(m.srv); d != nil {
			c.database = d.Try
		}
		m.port.Route(t, c)
		t.RegisterProtocol("http", c)
	}
}

type sending struct{}

// RoundTrip is called by etcd's own client, which sends the request unchanged if RoundTrip
// returns ErrSkipAltProtocol.
//
// When RoundTrip is called, the copy is already reading the database file. A rewrite that has just
// begun would wait for the copy while holding all of etcd's locks. So during a rewrite the copy is
// aborted, and raft asks for a new one.
func (c *memberCopies) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Path != rafthttp.RaftSnapshotPrefix || req.Context().Value(sending{}) != nil {
		return nil, http.ErrSkipAltProtocol
	}
	db := c.database()
	if db == nil {
		req.Body.Close()
		return nil, errRewriting
	}
	ctx, cut := context.WithCancelCause(context.WithValue(req.Context(), sending{}, true))
	of, ok := c.of.CopiedAlready(func() { cut(inprocess.ErrCutOff) })
	if !ok {
		cut(nil)
		req.Body.Close()
		return nil, errRewriting
	}
	defer of.End()
	there := req.Clone(ctx)
	there.Header.Set(copySizeHeader, strconv.FormatInt(db.Size(), 10))
	there.Body = takenBody{req.Body, of}
	resp, err := c.via.RoundTrip(there)
	if err != nil {
		cut(nil)
		return nil, err
	}
	resp.Body = endingBody{resp.Body, cut}
	return resp, nil
}

var errRewriting = errors.New("the database is being defragmented: the raft snapshot will be sent again afterwards")

type takenBody struct {
	io.ReadCloser
	of *inprocess.FileCopy
}

func (b takenBody) Read(p []byte) (int, error) {
	b.of.GoesOn()
	return b.ReadCloser.Read(p)
}

// endingBody is a response body that cancels its request's context on Close.
type endingBody struct {
	io.ReadCloser
	end context.CancelCauseFunc
}

func (b endingBody) Close() error {
	defer b.end(nil)
	return b.ReadCloser.Close()
}
