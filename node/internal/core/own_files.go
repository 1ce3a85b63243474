package core

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/sockets"
)

// filesPeriod is how often a node checks that its files are still where other
// processes, and its next start, expect them.
const filesPeriod = time.Second

// repairEvery is the number of such checks between two that read the certificates.
const repairEvery = 10

// ownFiles are the files that a running node must keep: the lock of its directory, its sockets and its data.
type ownFiles struct {
	*env.Env
	member func() *embed.Member
	lock   *disk.DirLock
	socket *listen.Socket // the control socket

	problems atomic.Pointer[[]problem.Problem] // the last result of watch
	guarded  bool                              // a guard was seen; owned by watch
}

// watch detects when somebody removes the files of the running node. It opens removed sockets
// again, and reports removed data as a problem. It runs on its own goroutine, since a hung disk
// would block it.
func (n *ownFiles) watch(ctx context.Context) {
	for round := 1; wait.Sleep(ctx, filesPeriod); round++ {
		var ps []problem.Problem
		for _, p := range []*problem.Problem{n.keepSockets(), n.lookForData(), n.lookForGuard(), lookForDescriptors()} {
			if p != nil {
				ps = append(ps, *p)
			}
		}
		n.problems.Store(&ps)
		if round%repairEvery == 0 && n.lookForData() == nil { // a new directory would be in the way of the old one
			n.Identity.Repair()
		}
	}
}

// keepSockets opens removed sockets again, and returns the first failure.
func (n *ownFiles) keepSockets() *problem.Problem {
	l := n.socket
	if !l.Found() {
		if filepath.Dir(n.Sockets.Control) == n.Dir.Path && !exists(n.Dir.Path) {
			return sockets.Gone(n.Sockets.Control, errors.New("it was in the data directory, which is gone")) // a new directory would be in the way when a person puts the old one back
		}
		again, err := n.Sockets.Listen()
		if err != nil {
			return sockets.Gone(n.Sockets.Control, err)
		}
		l.Exchange(again)
		n.NoteReopened(n.Sockets.Control)
	}
	m := n.member()
	if m == nil {
		return nil
	}
	again, err := m.KeepSocket()
	if again {
		err = n.Sockets.Protect(n.Sockets.Etcd)
		n.NoteReopened(n.Sockets.Etcd)
	}
	if err != nil {
		return sockets.Gone(n.Sockets.Etcd, err)
	}
	return nil
}

// lookForData returns a problem if the next start would not find this node's data. Removed
// files exist only while the member has them open.
func (n *ownFiles) lookForData() *problem.Problem {
	err := n.lock.Keep()
	if errors.Is(err, disk.ErrInUse) {
		return &problem.Problem{Code: "data-shared", What: "another process uses the data directory " + n.Dir.Path, Why: "its lock file was removed while this node ran: " + err.Error(),
			Do: "stop that process, and leave the file " + problem.Word(n.Dir.LockFile()) + " alone: it is never stale"}
	}
	gone := n.Dir.Path
	if !errors.Is(err, disk.ErrGone) {
		m := n.member()
		if m == nil || m.Err() != nil {
			return nil
		}
		gone = m.Misplaced()
		if now := n.member(); gone == "" || now != m { // the directory of a stopped member may have been renamed by this node
			return nil
		}
	}
	p := &problem.Problem{Code: "data-gone", What: "the data of this node is missing from " + gone,
		Why: "it was removed, moved or unmounted while the node ran; the node still uses the files that it has open, and they are lost when it exits"}
	back := "do not restart the node; if the data was moved or unmounted, put it back"
	if len(n.Config().Join) > 0 {
		p.Do = back + "; if it was removed, the other nodes have it: once this one is restarted, " + problem.AsNew
		return p
	}
	p.Do = back + fmt.Sprintf("; if it was removed, save it now: etcdctl --endpoints %s snapshot save FILE", problem.Word((&url.URL{Scheme: "unix", Path: n.Sockets.Etcd}).String()))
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

// lookForGuard returns a problem if this node had a guard and that guard is gone.
func (n *ownFiles) lookForGuard() *problem.Problem {
	now, err := n.Dir.Guarded()
	if now {
		n.guarded = true
	}
	if now || err != nil || !n.guarded {
		return nil
	}
	return &problem.Problem{Code: "guard-gone", What: "this program is no longer guarded",
		Why: "its guard has exited; if the program dies, its locks stay held until the TTL expires",
		Do:  "restart the program under peer guard when convenient"}
}

// lookForDescriptors returns a problem if the process can open no more files. Its connections go on, so
// nothing else would show why files, snapshots and new connections fail.
func lookForDescriptors() *problem.Problem {
	f, err := os.Open(os.DevNull)
	f.Close()
	if !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
		return nil
	}
	return &problem.Problem{Code: "no-descriptors", What: "this process has too many open files", Why: errors.Unwrap(err).Error(),
		Do: "raise its limit, under systemd with LimitNOFILE=, or look for a leak; the node resumes when file descriptors are free"}
}
