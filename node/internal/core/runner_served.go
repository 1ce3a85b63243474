package core

import (
	"io/fs"
	"os"
	"sync"

	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/fallback"
)

// SetRemote makes the remote connection u serve this process instead of the local member. The local member serves again
// when u is nil, or when that member is ready and there is no cause against it.
func (h *Runner) SetRemote(u *clientslot.Uplink, cause fallback.Cause) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.remote != u || h.unfit != cause {
		h.remote, h.unfit = u, cause
		h.updateRouter()
	}
	if h.member != nil && (cause == fallback.Partitioned || cause == fallback.Slow) { // a full member still hears of all writes
		h.router.Dismiss(h.member) // at each call, since a watch may have been opened during the move
	}
}

// updateRouter points the router at the local member or at the remote connection. The caller holds mu.
func (h *Runner) updateRouter() {
	switch {
	case h.servedLocked():
		h.router.PutUplink(h.remote)
	case h.member != nil:
		h.router.Put(h.member)
	default:
		h.router.Clear()
	}
}

// Served reports whether the members of other nodes serve this process.
func (h *Runner) Served() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.servedLocked()
}

func (h *Runner) servedLocked() bool {
	return h.remote != nil && (h.member == nil || !wait.Closed(h.ready) || h.unfit != fallback.None)
}

// unfitness returns why other members serve this process although it has a member.
func (h *Runner) unfitness() fallback.Cause {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.unfit
}

// RouterSocket is etcd.sock on a node without a member. If the node has a member, the member opens that
// socket itself.
type RouterSocket struct {
	n *Core

	mu    sync.Mutex
	stop  func()      // nil while the socket is closed
	file  fs.FileInfo // of the socket
	taken bool        // a member owns the socket: it is starting, running or stopping
}

// Open serves etcd.sock through the router, unless a member has the socket.
func (d *RouterSocket) Open() {
	n := d.n
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.taken {
		return
	}
	if d.stop != nil {
		now, err := os.Lstat(n.Sockets.Etcd)
		if err == nil && os.SameFile(now, d.file) {
			return
		}
		d.stop() // the file was removed
		d.stop = nil
	}
	l, err := n.Sockets.Open(n.Sockets.Etcd)
	if err != nil {
		n.Log.Debug("open etcd's socket", "err", err) // a later call retries
		return
	}
	d.file, _ = os.Lstat(n.Sockets.Etcd)
	d.stop = n.Router.Serve(l)
}

// Yield closes the socket, for a member that is about to open it.
func (d *RouterSocket) Yield() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.taken = true
	if d.stop != nil {
		d.stop()
		d.stop = nil
	}
}

// Free lets Open use the socket again after the member has ended.
func (d *RouterSocket) Free() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.taken = false
}
