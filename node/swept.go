package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/problem"
)

// sweptPeriod is how often a node looks whether its files are where others, and its own
// next start, look for them.
const sweptPeriod = time.Second

// watchFiles notices when somebody removes the files of the running node. It opens removed sockets
// again, and reports removed data as a problem. It has a goroutine of its own, since it waits for
// a disk that does not answer.
func (n *Node) watchFiles(ctx context.Context) {
	t := time.NewTicker(sweptPeriod)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			var ps []Problem
			if p := n.keepSockets(); p != nil {
				ps = append(ps, *p)
			}
			if p := n.lookForData(); p != nil {
				ps = append(ps, *p)
			}
			if p := n.lookForGuard(); p != nil {
				ps = append(ps, *p)
			}
			ps = append(ps, n.apps.keep()...)
			n.swept.Store(&ps)
		}
	}
}

// keepSockets opens removed sockets again, and returns the first failure.
func (n *Node) keepSockets() *Problem {
	l := n.control.socket
	if !l.found() {
		if filepath.Dir(n.sockets.control) == n.dir.Path && !exists(n.dir.Path) {
			return socketGone(n.sockets.control, errors.New("it was in the data directory, which is gone")) // a new one would be in the way of the person who puts it back
		}
		again, err := n.sockets.listen()
		if err != nil {
			return socketGone(n.sockets.control, err)
		}
		l.exchange(again)
		n.tellReopened(n.sockets.control)
	}
	m, _ := n.host.current()
	if m == nil {
		return nil
	}
	again, err := m.KeepSocket()
	if again {
		err = n.sockets.protect(n.etcdSocket)
		n.tellReopened(n.etcdSocket)
	}
	if err != nil {
		return socketGone(n.etcdSocket, err)
	}
	return nil
}

func (n *Node) tellReopened(path string) {
	n.log.Warn("the socket was removed while this node ran, and is open again", "socket", path)
	n.events.add(Event{Type: "socket_reopened", Name: path, Text: "the socket " + path + " was removed while this node ran, and is open again"})
}

func socketGone(path string, err error) *Problem {
	why := err.Error()
	var p *Error
	if errors.As(err, &p) {
		why = p.What + ": " + p.Why
	}
	return &Problem{Code: "socket-gone", What: "nobody can reach this node at " + path,
		Why: "the socket was removed while the node ran, and cannot be made again: " + why,
		Do:  "make the directory " + filepath.Dir(path) + " for this node's user, and the socket comes back by itself; or restart the node, if what starts it makes that directory"}
}

// lookForData reports whether the next start would miss this node's data. Removed files live on
// only while the member has them open.
func (n *Node) lookForData() *Problem {
	err := n.lock.Keep()
	if errors.Is(err, dirlock.ErrInUse) {
		return &Problem{Code: "data-shared", What: "another process uses the data directory " + n.dir.Path, Why: "its lock file was removed while this node ran: " + err.Error(),
			Do: "stop that process, and leave the file " + problem.Word(n.dir.LockFile()) + " alone: it is never stale"}
	}
	gone := n.dir.Path
	if !errors.Is(err, dirlock.ErrGone) {
		m, _ := n.host.current()
		if m == nil || m.Err() != nil {
			return nil
		}
		gone = m.Misplaced()
		if now, _ := n.host.current(); gone == "" || now != m { // the directory of a stopped member may have been renamed by this node
			return nil
		}
	}
	p := &Problem{Code: "data-gone", What: "the data of this node is gone from " + gone,
		Why: "it was removed, moved or unmounted while the node ran, which goes on with the files that it has open; once it ends, they are lost"}
	back := "do not restart it; if the data was moved or unmounted, put it back"
	if len(n.cfg.Join) > 0 {
		p.Do = back + "; if it was removed, the other nodes have it: once this one is restarted, " + problem.AsNew
		return p
	}
	p.Do = back + fmt.Sprintf("; if it was removed, save it now: etcdctl --endpoints %s snapshot save FILE", problem.Word((&url.URL{Scheme: "unix", Path: n.etcdSocket}).String()))
	return p
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !missingFile(err)
}

// missingFile reports whether err says that there is no such file. After any other error it may
// exist.
func missingFile(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// keptListener accepts at a socket whose file may be made anew.
type keptListener struct {
	mu   sync.Mutex
	now  net.Listener
	file fs.FileInfo
}

func newKept(l net.Listener) *keptListener {
	k := &keptListener{now: l}
	k.file, _ = os.Lstat(l.Addr().String())
	return k
}

func (k *keptListener) current() net.Listener {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.now
}

// Accept is net.Listener's.
func (k *keptListener) Accept() (net.Conn, error) {
	for {
		l := k.current()
		c, err := l.Accept()
		if err == nil || l == k.current() {
			return c, err
		}
	}
}

// Addr is net.Listener's.
func (k *keptListener) Addr() net.Addr { return k.current().Addr() }

// Close is net.Listener's. What another process has put in the socket's place stays.
func (k *keptListener) Close() error {
	own := k.found()
	l := k.current()
	if u, ok := l.(*net.UnixListener); ok && !own {
		u.SetUnlinkOnClose(false)
	}
	return l.Close()
}

// found says whether others find the socket at its path.
func (k *keptListener) found() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now, err := os.Lstat(k.now.Addr().String())
	if err != nil {
		return !missingFile(err)
	}
	return k.file == nil || os.SameFile(now, k.file)
}

// exchange goes on at l, which has the same path.
func (k *keptListener) exchange(l net.Listener) {
	next := newKept(l)
	k.mu.Lock()
	was := k.now
	k.now, k.file = next.now, next.file
	k.mu.Unlock()
	if u, ok := was.(*net.UnixListener); ok {
		u.SetUnlinkOnClose(false) // its name is the new one's
	}
	was.Close()
}
