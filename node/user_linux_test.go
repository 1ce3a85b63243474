package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// After another user has run the node, the error explains how to restore the files' ownership.
func TestStateOfAnotherUser(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("changing the user requires root")
	}
	dir := testenv.ShortDir(t)
	data := filepath.Join(dir, "data")
	mkdir(t, data, 0o700)
	write(t, filepath.Join(data, "state.json"))
	for path, mode := range map[string]os.FileMode{dir: 0o755, filepath.Join(data, "state.json"): 0o600} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chown(data, 65534, 65534); err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // the fsuid is per thread
	unix.SetfsuidRetUid(65534)
	defer func() {
		unix.SetfsuidRetUid(0)
		runtime.UnlockOSThread()
	}()
	_, err := node.Start(t.Context(), node.Config{DataDir: data})
	if p, ok := errors.AsType[*node.Error](err); !ok || !errors.Is(err, node.ErrDataDir) || !strings.Contains(p.Do, "chown -R ") || !strings.Contains(p.Do, data) {
		t.Errorf("err = %v", err)
	}
}
