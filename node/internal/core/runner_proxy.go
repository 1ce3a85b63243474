package core

import (
	"io/fs"
	"os"
	"sync"

	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/fallback"
)

// SetRemote routes requests over u. The local member is used again when u is nil, or once it is ready and cause is
// None.
func (r *Runner) SetRemote(rc *router.Remote, cause fallback.Cause) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.remote != rc || r.fallbackCause != cause {
		r.remote, r.fallbackCause = rc, cause
		r.updateRouter()
	}
	// Watches follow the reads, even if the member still applies writes: a cache needs both from one member.
	if r.member != nil && r.isProxyingLocked() {
		r.router.Dismiss(r.member) // at each call, since a watch may have been opened during the move
	}
}

// updateRouter points the router at the local member or at the remote connection. The caller holds mu.
func (r *Runner) updateRouter() {
	switch {
	case r.isProxyingLocked():
		r.router.PutRemote(r.remote)
	case r.member != nil:
		r.router.Put(r.member)
	default:
		r.router.Clear()
	}
}

// IsProxying reports whether requests go to the members of other nodes.
func (r *Runner) IsProxying() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isProxyingLocked()
}

func (r *Runner) isProxyingLocked() bool {
	localUnusable := r.member == nil || !wait.Closed(r.ready) || r.fallbackCause != fallback.None
	return r.remote != nil && localUnusable
}

func (r *Runner) currentFallbackCause() fallback.Cause {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.fallbackCause
}

// RouterSocket is etcd.sock on a node without a member. If the node has a member, the member opens that
// socket itself.
type RouterSocket struct {
	core *Core

	mu            sync.Mutex
	stop          func()      // nil while the socket is closed
	file          fs.FileInfo // of the socket
	ownedByMember bool        // the member is starting, running or stopping
}

// Open serves etcd.sock through the router, unless a member has the socket.
func (s *RouterSocket) Open() {
	c := s.core
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ownedByMember {
		return
	}
	if s.stop != nil {
		info, err := os.Lstat(c.Sockets.Etcd)
		if err == nil && os.SameFile(info, s.file) {
			return
		}
		s.stop() // the file was removed
		s.stop = nil
	}
	l, err := c.Sockets.Open(c.Sockets.Etcd)
	if err != nil {
		c.Log.Debug("open etcd's socket", "err", err) // a later call retries
		return
	}
	s.file, _ = os.Lstat(c.Sockets.Etcd)
	s.stop = c.Router.Serve(l)
}

// Release closes the socket, for a member that is about to open it.
func (s *RouterSocket) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ownedByMember = true
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}

// Reclaim lets Open use the socket again after the member has exited.
func (s *RouterSocket) Reclaim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ownedByMember = false
}
