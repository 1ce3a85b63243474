package node

import (
	"io/fs"
	"os"
	"sync"
)

// guestSocket is etcd.sock on a node without a member. If the node has a member, the member opens that
// socket itself.
type guestSocket struct {
	mu    sync.Mutex
	stop  func()      // nil while the socket is closed
	file  fs.FileInfo // of the socket
	taken bool        // a member owns the socket: it is starting, running or stopping
}

// open serves etcd.sock through the slot, unless a member has the socket.
func (d *guestSocket) open(n *Node) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.taken {
		return
	}
	if d.stop != nil {
		now, err := os.Lstat(n.etcdSocket)
		if err == nil && os.SameFile(now, d.file) {
			return
		}
		d.stop() // the file was removed
		d.stop = nil
	}
	l, err := n.sockets.open(n.etcdSocket)
	if err != nil {
		n.log.Debug("open etcd's socket", "err", err) // a later call retries
		return
	}
	d.file, _ = os.Lstat(n.etcdSocket)
	d.stop = n.runner.slot.Serve(l)
}

// yield closes the socket, for a member that is about to open it.
func (d *guestSocket) yield() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.taken = true
	if d.stop != nil {
		d.stop()
		d.stop = nil
	}
}

// free lets open use the socket again after the member has ended.
func (d *guestSocket) free() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.taken = false
}
