package inprocess

import (
	"net/http"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc"
)

// storeGuard keeps etcd's database open for as long as it is read. A read of a closed database panics or waits forever.
// etcd does not prevent such a read: it assumes that no calls are left when it stops.
type storeGuard struct {
	mu      sync.RWMutex
	closing bool
	readers sync.WaitGroup

	servers []*grpc.Server // on the socket
}

// Acquire must be called before a read that may overlap the server's stop, and Release after it. If ok is false, the
// store is closing. A nil guard allows every read.
func (s *storeGuard) Acquire() (ok bool) {
	if s == nil {
		return true
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.closing {
		s.readers.Add(1)
	}
	return !s.closing
}

func (s *storeGuard) Release() {
	if s != nil {
		s.readers.Done()
	}
}

// WithStore keeps the store open while f runs. If the store is closing, it returns ErrGRPCStopped instead.
func WithStore[T any](s *storeGuard, f func() (T, error)) (T, error) {
	if !s.Acquire() {
		var zero T
		return zero, rpctypes.ErrGRPCStopped
	}
	defer s.Release()
	return f()
}

// Attach makes the server wait for the readers before it closes its store. The wait is short, since readers are
// cancelled with the member. One that is sending to a stalled client is disconnected after DeadMemberTimeout.
func (s *storeGuard) Attach(e *etcdserver.EtcdServer) {
	wait := sync.OnceFunc(func() {
		<-e.StoppingNotify()
		s.mu.Lock()
		s.closing = true
		s.mu.Unlock()
		t := time.AfterFunc(DeadMemberTimeout, s.stopServers)
		defer t.Stop()
		s.readers.Wait()
	})
	e.GoAttach(wait)
	select {
	case <-e.StoppingNotify():
		wait() // GoAttach runs nothing once the server is stopping
	default:
	}
}

func (s *storeGuard) RegisterServer(g *grpc.Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.servers = append(s.servers, g)
}

func (s *storeGuard) stopServers() {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, g := range s.servers {
		go g.Stop()
	}
}

// WrapPeerHandler rejects peer requests that read the store once it is closing. Raft messages do not read it, so they
// pass until the server has stopped.
func (s *storeGuard) WrapPeerHandler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/version" || r.URL.Path == etcdserver.PeerHashKVPath {
			if !s.Acquire() {
				http.Error(w, "this member is stopping", http.StatusServiceUnavailable)
				return
			}
			defer s.Release()
		}
		h.ServeHTTP(w, r)
	})
}

// DeadMemberTimeout is how long Stop waits for a member that died. A goroutine that has not exited by then most likely
// never will.
const DeadMemberTimeout = time.Second
