package node

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/quorate/quorate/internal/extent"
)

// Nodes that start at the same moment find the same socket of one that was killed.
func TestOneTakesStaleSocket(t *testing.T) {
	extent.Long(t)
	t.Parallel()
	dir := t.TempDir()
	s := sockets{control: filepath.Join(dir, "peer.sock"), mode: 0o600, dirMode: 0o700, gid: -1}
	for range 1000 {
		stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: s.control, Net: "unix"})
		if err != nil {
			t.Fatal(err)
		}
		stale.SetUnlinkOnClose(false)
		stale.Close()

		var got [4]net.Listener
		var errs [4]error
		var all sync.WaitGroup
		for i := range got {
			all.Go(func() { got[i], errs[i] = s.listen() })
		}
		all.Wait()
		opened := 0
		for i, l := range got {
			if l != nil {
				opened++
			} else if !errors.Is(errs[i], ErrInUse) {
				t.Errorf("got %v, want that the socket is in use", errs[i])
			}
		}
		if opened != 1 {
			t.Errorf("%d nodes have the socket", opened)
		}
		if c, err := net.Dial("unix", s.control); err != nil {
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
