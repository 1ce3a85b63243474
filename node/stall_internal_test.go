package node

import (
	"errors"
	"math"
	"os"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/testhook"
)

// Close times out with an error if the disk stalls, because in-process calls block on the disk regardless of their
// context.
func TestCloseWhileDiskStalls(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	impatient := testhook.With(t.Context(), &testhook.Hook{CloseOverhead: time.Second})
	n, err := Start(impatient, Config{DataDir: dir, TTL: 2 * time.Second, CloseTimeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	h, err := n.Mutex("x").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	m := n.core.Member()
	reader := m.Server().Backend().Snapshot() // blocks the defragmentation, which holds all locks
	defragmented := make(chan struct{})
	go func() { defer close(defragmented); m.Server().Defragment() }()
	for locked := false; !locked; {
		answered := make(chan struct{})
		go func() { m.Server().KV().Rev(); close(answered) }()
		select {
		case <-answered:
		case <-time.After(100 * time.Millisecond):
			locked = true
		}
	}
	<-h.Lost() // so its lease could not be confirmed, and that call still waits
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	select {
	case err := <-closed:
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != "not-closed" { // the member's own timeout is longer
			t.Errorf("Close did not time out with not-closed: %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("Close does not return")
	}
	reader.Close() // unblocks the shutdown
	<-defragmented // before its directory is removed
	select {
	case <-n.Done():
	case <-time.After(time.Minute):
		t.Error("the node does not stop")
	}
	// The node writes its last event after Done, and only then unlocks the directory.
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		again, err := Start(t.Context(), Config{DataDir: dir})
		if err == nil {
			again.Close()
			return
		}
		if time.Now().After(end) {
			t.Fatalf("no node starts in the directory: %v", err)
		}
	}
}

// The maximum duration, meaning no limit, must not overflow.
func TestCloseWithMaxTimeout(t *testing.T) {
	t.Parallel()
	n, err := Start(t.Context(), Config{CloseTimeout: math.MaxInt64})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}
