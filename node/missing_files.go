package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/problem"
)

// filesPeriod is how often a node checks that its files are still where other
// processes, and its next start, expect them.
const filesPeriod = time.Second

// watchFiles detects when somebody removes the files of the running node. It opens removed sockets
// again, and reports removed data as a problem. It runs on its own goroutine, since a hung disk
// would block it.
func (n *Node) watchFiles(ctx context.Context) {
	t := time.NewTicker(filesPeriod)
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
			n.missingFiles.Store(&ps)
		}
	}
}

// keepSockets opens removed sockets again, and returns the first failure.
func (n *Node) keepSockets() *Problem {
	l := n.control.socket
	if !l.Found() {
		if filepath.Dir(n.sockets.control) == n.dir.Path && !exists(n.dir.Path) {
			return socketGone(n.sockets.control, errors.New("it was in the data directory, which is gone")) // a new directory would be in the way when a person puts the old one back
		}
		again, err := n.sockets.listen()
		if err != nil {
			return socketGone(n.sockets.control, err)
		}
		l.Exchange(again)
		n.tellReopened(n.sockets.control)
	}
	m, _ := n.runner.current()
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
		Do:  "make the directory " + filepath.Dir(path) + " for this node's user, and the node opens the socket again; or restart the node, if its service manager creates that directory"}
}

// lookForData returns a problem if the next start would not find this node's data. Removed
// files exist only while the member has them open.
func (n *Node) lookForData() *Problem {
	err := n.lock.Keep()
	if errors.Is(err, dirlock.ErrInUse) {
		return &Problem{Code: "data-shared", What: "another process uses the data directory " + n.dir.Path, Why: "its lock file was removed while this node ran: " + err.Error(),
			Do: "stop that process, and leave the file " + problem.Word(n.dir.LockFile()) + " alone: it is never stale"}
	}
	gone := n.dir.Path
	if !errors.Is(err, dirlock.ErrGone) {
		m, _ := n.runner.current()
		if m == nil || m.Err() != nil {
			return nil
		}
		gone = m.Misplaced()
		if now, _ := n.runner.current(); gone == "" || now != m { // the directory of a stopped member may have been renamed by this node
			return nil
		}
	}
	p := &Problem{Code: "data-gone", What: "the data of this node is gone from " + gone,
		Why: "it was removed, moved or unmounted while the node ran; the node still uses the files that it has open, and they are lost when it ends"}
	back := "do not restart the node; if the data was moved or unmounted, put it back"
	if len(n.config().Join) > 0 {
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

// missingFile reports whether err says that there is no such file. After any other error the file
// may exist.
func missingFile(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
