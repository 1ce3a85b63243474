//go:build full

package sockets

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/datadir"
)

// Of several nodes that race for a stale socket, exactly one gets it.
func TestOneTakesStaleSocket(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir := t.TempDir()
	s := Pair{Control: filepath.Join(dir, "peer.sock"), Mode: 0o600, DirMode: 0o700, GID: -1}
	for range 1000 {
		stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: s.Control, Net: "unix"})
		if err != nil {
			t.Fatal(err)
		}
		stale.SetUnlinkOnClose(false)
		stale.Close()

		var got [4]net.Listener
		var errs [4]error
		var all sync.WaitGroup
		for i := range got {
			all.Go(func() { got[i], errs[i] = s.Listen() })
		}
		all.Wait()
		opened := 0
		for i, l := range got {
			if l != nil {
				opened++
			} else if !errors.Is(errs[i], datadir.ErrInUse) {
				t.Errorf("got %v, want that the socket is in use", errs[i])
			}
		}
		if opened != 1 {
			t.Errorf("%d nodes have the socket", opened)
		}
		if c, err := net.Dial("unix", s.Control); err != nil {
			t.Error(err)
		} else {
			c.Close()
		}
		if t.Failed() {
			return
		}
		for _, l := range got {
			if l != nil {
				l.Close()
			}
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
			t.Fatalf("left over: %v, %v", left, err)
		}
	}
}

// In a user namespace, as with systemd's PrivateUsers=, joining the group does not help.
func TestGroupAdvice(t *testing.T) {
	for err, want := range map[error]string{syscall.EPERM: "as a member of SocketGroup", syscall.EINVAL: "this process's own group"} {
		if do := problem.Unmark(groupAdvice(&os.PathError{Op: "lchown", Path: "x", Err: err})); !strings.Contains(do, want) {
			t.Errorf("after %v: %s", err, do)
		}
	}
}
