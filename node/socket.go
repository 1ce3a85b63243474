package node

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// maxSocketPath is what fits into sockaddr_un on Linux, without the final NUL.
const maxSocketPath = 107

// etcdSocketName is the etcd socket's name in the control socket's directory.
const etcdSocketName = "etcd.sock"

// sockets says where the two sockets of a node are and who may use them.
type sockets struct {
	control, etcd string
	mode          fs.FileMode // of the sockets
	dirMode       fs.FileMode // the mode of a directory that is created for the sockets
	gid           int         // -1: unchanged
}

// placeSockets returns the paths of the sockets, and refuses paths that a socket cannot have.
func placeSockets(cfg Config, dataDir string) (sockets, error) {
	s := sockets{control: cfg.Socket, mode: 0o600, dirMode: 0o700, gid: -1}
	if s.control == "" {
		s.control = datadir.Dir{Path: dataDir}.Socket()
	}
	s.etcd = filepath.Join(filepath.Dir(s.control), etcdSocketName)
	for _, p := range []string{s.control, s.etcd} {
		if len(p) > maxSocketPath {
			return s, socketProblem("the socket path "+p+" is too long", fmt.Sprintf("it has %d bytes and the kernel takes %d", len(p), maxSocketPath), "set Socket (--socket) to a shorter path, such as /run/peer/peer.sock", ErrSocket)
		}
	}
	if s.control == s.etcd {
		return s, socketProblem("Socket is "+s.control, "that name in the same directory belongs to etcd's own socket", "name it peer.sock", ErrSocket)
	}
	return s, nil
}

func planSockets(cfg Config, dataDir string) (sockets, error) {
	s, err := placeSockets(cfg, dataDir)
	if err != nil {
		return s, err
	}
	if cfg.SocketGroup != "" {
		gid, err := lookupGroup(cfg.SocketGroup)
		if err != nil {
			return s, socketProblem("SocketGroup is "+cfg.SocketGroup, err.Error(), "create the group with groupadd, or name another", ErrSocket)
		}
		s.gid, s.mode, s.dirMode = gid, 0o660, 0o750
	}
	return s, s.planApps(cfg.Apps)
}

// listen opens the control socket with its modes. A socket that a killed
// process left behind is replaced; a socket that still accepts connections is
// not touched.
func (s sockets) listen() (net.Listener, error) {
	if err := s.prepareDir(); err != nil {
		return nil, err
	}
	return s.open(s.control)
}

func (s sockets) open(path string) (net.Listener, error) {
	unlock, err := dirlock.Place(path)
	if errors.Is(err, dirlock.ErrInUse) {
		return nil, socketInUse(path, "another node is opening it right now")
	}
	if err != nil {
		return nil, cannotOpen(path, err)
	}
	defer unlock()
	if err := listen.Clear(path); err != nil {
		return nil, inTheWay(path, err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, cannotOpen(path, err)
	}
	if err := s.protect(path); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// protect gives a socket its mode and group.
func (s sockets) protect(path string) error {
	if s.gid >= 0 {
		if err := os.Lchown(path, -1, s.gid); err != nil {
			return socketProblem("the socket "+path+" cannot be given to its group", err.Error(), joinGroup(err), errors.Join(ErrSocket, err))
		}
	}
	if err := os.Chmod(path, s.mode); err != nil {
		return fmt.Errorf("protect socket: %w", err)
	}
	return nil
}

// prepareDir creates the sockets' directory. An existing directory keeps its mode, but other users
// must not be able to write to it: they could put their socket in the place of ours.
func (s sockets) prepareDir() error {
	dir := filepath.Dir(s.control)
	err := s.checkDir()
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(dir, s.dirMode); err != nil {
			return socketProblem("the directory "+dir+" of the socket cannot be created", err.Error(), "create it for this user, or set Socket (--socket) elsewhere", errors.Join(ErrSocket, err))
		}
		if err := os.Chmod(dir, s.dirMode); err != nil { // the umask may have taken bits away
			return fmt.Errorf("protect socket directory: %w", err)
		}
		if s.gid >= 0 {
			if err := os.Chown(dir, -1, s.gid); err != nil {
				return socketProblem("the directory "+dir+" cannot be given to its group", err.Error(), joinGroup(err), errors.Join(ErrSocket, err))
			}
		}
		return nil
	}
	return err
}

// checkDir refuses a directory that is unsafe or unusable for a socket. The error is fs.ErrNotExist if
// the directory does not exist.
func (s sockets) checkDir() error {
	dir := filepath.Dir(s.control)
	fi, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err != nil {
		return socketProblem("the directory "+dir+" of the socket cannot be read", err.Error(), "set Socket (--socket) elsewhere", errors.Join(ErrSocket, err))
	}
	if !fi.IsDir() {
		return socketProblem(dir+" is not a directory", "Socket names a file in it", "set Socket (--socket) elsewhere", ErrSocket)
	}
	if fi.Mode().Perm()&0o002 != 0 {
		return socketProblem("the directory "+dir+" of the socket can be written by everyone", fmt.Sprintf("its mode is %#o, and another user could put a socket in the place of this one", fi.Mode().Perm()), "use a directory of its own: mkdir -m 0700 "+problem.Word(filepath.Join(dir, "peer"))+" and a Socket in it", ErrSocket)
	}
	return nil
}

// inTheWay turns an error of listen.Stale into a Problem.
func inTheWay(path string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, listen.ErrNotSocket):
		return notSocket(path)
	case errors.Is(err, listen.ErrInUse):
		return socketInUse(path, "another node answers on it")
	}
	return socketProblem("the socket "+path+" is in the way", err.Error(), "see with ss -xlp which program uses it, or set Socket (--socket) elsewhere", errors.Join(ErrSocket, err))
}

func notSocket(path string) error {
	return socketProblem(path+" is not a socket", "a file of another kind is in its place", "move it away, or set Socket (--socket) elsewhere", ErrSocket)
}

// joinGroup returns the advice for a failure to give a file to SocketGroup.
func joinGroup(err error) string {
	if errors.Is(err, syscall.EINVAL) { // the group is not mapped in this user namespace
		return "set SocketGroup to this process's own group: in its user namespace (PrivateUsers= of the unit) there is no other group"
	}
	return "run the process as a member of SocketGroup"
}

func lookupGroup(name string) (int, error) {
	g, err := user.LookupGroup(name)
	if err != nil {
		if n, nerr := strconv.Atoi(name); nerr == nil && n >= 0 {
			return n, nil
		}
		return 0, err
	}
	return strconv.Atoi(g.Gid)
}

func socketInUse(path, why string) error {
	return socketProblem("the socket "+path+" is in use", why, "see that node with peer status --socket "+problem.Word(path)+", or set Socket (--socket) elsewhere", ErrInUse)
}

func cannotOpen(path string, err error) error {
	return socketProblem("the socket "+path+" cannot be opened", err.Error(), "set Socket (--socket) to a path in a directory that this user may write", errors.Join(ErrSocket, err))
}

func socketProblem(what, why, do string, err error) error {
	return &Error{Problem: Problem{Code: "socket", What: what, Why: why, Do: do}, Err: err}
}
