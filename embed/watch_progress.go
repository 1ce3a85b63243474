package embed

import (
	"cmp"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// orderedProgress is a watch stream that drops outdated progress responses.
//
// etcd sends one progress response for all watches of a stream. The created response of a later watch may overtake it,
// because the two wait in different queues. If that watch starts in the past, its client then considers it current,
// and may skip its events.
//
// Dropping a response is safe: etcd itself ignores progress requests while a watch is behind.
type orderedProgress struct {
	grpc.ServerStream
	revision func() (int64, error) // of the store

	// Owned by the caller of RecvMsg.
	pending   bool         // the last request was for progress
	requested progressMark // no response to the requests so far has a later mark

	mu        sync.Mutex
	outdated  progressMark // the value of requested when the newest watch with a start revision was created
	responded progressMark
}

// A progressMark identifies the nth request or response at a revision. The count distinguishes them in an idle store.
type progressMark struct{ revision, n int64 }

func (m *progressMark) advance(revision int64) {
	if revision != m.revision {
		*m = progressMark{revision: revision}
	}
	m.n++
}

func (m progressMark) after(o progressMark) bool {
	return cmp.Or(cmp.Compare(m.revision, o.revision), cmp.Compare(m.n, o.n)) > 0
}

func (m *Member) orderProgress(ss grpc.ServerStream) grpc.ServerStream {
	return &orderedProgress{ServerStream: ss, revision: func() (int64, error) {
		select {
		case <-m.running:
			return inprocess.WithStore(&m.gates.Store, func() (int64, error) { return m.srv.KV().Rev(), nil })
		case <-ss.Context().Done():
			return 0, ss.Context().Err()
		}
	}}
}

func (s *orderedProgress) RecvMsg(to any) error {
	if s.pending { // etcd handles one request at a time, so its response has no later revision than this
		revision, err := s.revision()
		if err != nil {
			return err
		}
		s.requested.advance(revision)
	}
	err := s.ServerStream.RecvMsg(to)
	r, _ := to.(*pb.WatchRequest)
	s.pending = r.GetProgressRequest() != nil
	if r.GetCreateRequest().GetStartRevision() > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.outdated = s.requested
	}
	return err
}

func (s *orderedProgress) SendMsg(m any) error {
	if r, ok := m.(*pb.WatchResponse); ok && isStreamProgress(r) {
		s.mu.Lock()
		s.responded.advance(r.Header.GetRevision())
		current := s.responded.after(s.outdated)
		s.mu.Unlock()
		if !current {
			return nil
		}
	}
	return s.ServerStream.SendMsg(m)
}

// isStreamProgress reports whether r is a progress response for all watches of its stream.
func isStreamProgress(r *pb.WatchResponse) bool {
	return r.WatchId == clientv3.InvalidWatchID && !r.Created
}
