package embed

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
)

// prepareSocket frees the path of a unix socket and reserves it for this member until
// unlock is called. It removes a socket that a killed process left, and refuses a socket
// that is in use. etcd itself would remove the socket in both cases. When etcd stops, it
// would also remove any file at that path.
func prepareSocket(path string) (unlock func(), err error) {
	if len(path) > maxSocketPath {
		return nil, problem.Refuse(ErrSocket, "socket-path-long", fmt.Sprintf("the socket path %s is too long", path),
			fmt.Sprintf("it has %d bytes, and the kernel allows at most %d", len(path), maxSocketPath),
			"choose a shorter path, for example under /run")
	}
	if err := checkSocketDir(path); err != nil {
		return nil, err
	}
	unlock, err = disk.LockPath(path)
	if errors.Is(err, disk.ErrInUse) {
		return nil, socketInUse(path, "another member uses it")
	}
	if err != nil {
		return nil, socketError(path, err)
	}
	if err := clearSocket(path); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

func clearSocket(path string) error {
	switch err := listen.RemoveStale(path); {
	case errors.Is(err, listen.ErrNotSocket):
		return problem.Refuse(ErrSocket, "socket-path-taken", fmt.Sprintf("the socket %s cannot be created", path),
			"there is a file of that name which is not a socket", "remove it (rm "+problem.ShellQuote(path)+"), or choose another path")
	case errors.Is(err, listen.ErrInUse):
		return socketInUse(path, "a process listens on it")
	case err != nil:
		return socketError(path, err)
	}
	return nil
}

func checkSocketDir(path string) error {
	dir := filepath.Dir(path)
	if _, err := os.Stat(dir); err != nil {
		return problem.RefuseCause(ErrSocket, err, "socket-dir", fmt.Sprintf("the socket %s cannot be created", path), err.Error(),
			"create its directory: mkdir -m 0700 "+problem.ShellQuote(dir))
	}
	return nil
}

func socketInUse(path, why string) error {
	return problem.Refuse(ErrSocket, "socket-in-use", fmt.Sprintf("the socket %s is in use", path), why,
		"stop that process (see: ss -lxp), or choose a path in another directory")
}

func socketError(path string, err error) error {
	return problem.RefuseCause(ErrSocket, err, "socket-path", fmt.Sprintf("the socket %s cannot be created", path), err.Error(),
		"choose a path in a directory that this user may write to")
}
