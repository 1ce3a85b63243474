//go:build unix

package core

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/recipes"
)

// newUnstartedCore returns a node with a directory, in which no member has run.
func newUnstartedCore(t *testing.T) *Core {
	n := New(t.Context(), env.Config{Name: "a", DataDir: filepath.Join(t.TempDir(), "data")})
	t.Cleanup(n.Router.Close)
	if err := n.acquireDataDir(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.fileWatcher.lock.Unlock() })
	return n
}

// Whichever write finds the disk full, the error has advice on freeing space.
func TestStartExplainsAFullDisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	n := New(t.Context(), env.Config{Name: "a", DataDir: dir})
	err := n.Start(t.Context(), Parts{Loaded: func() error { return syscall.ENOSPC }})
	e, ok := errors.AsType[*problem.Error](err)
	if !ok || !strings.Contains(e.Do, dir) || !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Start: %v, want ENOSPC with advice that names %s", err, dir)
	}
}

// A Change waits for a snapshot. It keeps nothing locked if it gives up, or if its check refuses.
func TestChangeWaitsForDataLock(t *testing.T) {
	n := newUnstartedCore(t)
	end, err := n.LockData(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	refusal := errors.New("refused")
	change := env.Change{Check: func() error { return refusal }}
	soon, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := n.Change(soon, change); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("beside a snapshot: %v", err)
	}
	end()
	for range 2 {
		if err := n.Change(t.Context(), change); err != refusal {
			t.Errorf("after it: %v", err)
		}
	}
	n.owner.BeginClose()
	if err := n.Change(t.Context(), change); !errors.Is(err, recipes.ErrClosed) {
		t.Errorf("while the node closes: %v", err)
	}
}

// A member that was removed while it was off may close its socket before the node has set the socket's mode. The driver
// must still get that member, to learn why it has ended.
func TestStartToleratesClosedSocket(t *testing.T) {
	n := newUnstartedCore(t)
	if err := n.loadFiles(); err != nil {
		t.Fatal(err)
	}
	n.state.Ports.Raft = 2380 // only advertised
	withoutSocket := n.memberConfig(nil)
	withoutSocket.ListenURL = "https://127.0.0.1:0"
	n.Sockets.Etcd = filepath.Join(t.TempDir(), "closed.sock")
	if err := n.Runner.startMember(t.Context(), withoutSocket); err != nil {
		t.Fatal(err)
	}
	m, _ := n.Runner.Current()
	if m == nil {
		t.Fatal("the driver gets no member")
	}
	if err := m.Stop(t.Context()); err != nil {
		t.Error(err)
	}
}

// An admitted node that reaches no raft port keeps the socket on which it serves its programs.
func TestFailedJoinKeepsSocket(t *testing.T) {
	n := newUnstartedCore(t)
	port, release, err := listen.ReservePorts(1)
	if err := errors.Join(err, n.loadFiles()); err != nil {
		t.Fatal(err)
	}
	defer release()
	closed := false
	n.Runner.Socket.stop = func() { closed = true }
	list := []rules.ListEntry{{ID: 1, Node: "other", URL: fmt.Sprint("https://127.0.0.1:", port)}}
	if err := n.Runner.Enter(t.Context(), list, 2); !errors.Is(err, embed.ErrNoAnswer) || closed {
		t.Errorf("Enter returned %v; the socket was closed: %t", err, closed)
	}
}

// The watchdog learns of a state loop that is stuck, unless a restart has stopped it.
func TestHealthy(t *testing.T) {
	n := newUnstartedCore(t)
	fresh := n.Healthy(t.Context())
	n.monitor.lastHeartbeat.Add(-int64(2 * loopStallTimeout))
	stuck := n.Healthy(t.Context())
	n.owner.SetRestarting(true)
	if restarting := n.Healthy(t.Context()); fresh != nil || stuck == nil || restarting != nil {
		t.Errorf("fresh: %v; stuck: %v; restarting: %v", fresh, stuck, restarting)
	}
}

func TestRemovedDirectoryIsReported(t *testing.T) {
	n := newUnstartedCore(t)
	if p := n.fileWatcher.checkData(); p != nil {
		t.Errorf("while it is there: %v", p)
	}
	if err := os.RemoveAll(n.Dir.Path); err != nil {
		t.Fatal(err)
	}
	if p := n.fileWatcher.checkData(); p == nil || p.Code != "data-gone" {
		t.Errorf("once it is gone: %v", p)
	}
}

// A node keeps its ID across starts.
func TestNodeIDPersists(t *testing.T) {
	n := newUnstartedCore(t)
	first := n.loadState()
	id := n.state.ID
	n.state = rules.State{}
	if err := errors.Join(first, n.loadState()); err != nil || id == "" || n.state.ID != id {
		t.Errorf("it was %q, and is %q: %v", id, n.state.ID, err)
	}
}

func TestDescriptorExhaustionIsReported(t *testing.T) {
	var was syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	for limit, told := range map[uint64]bool{0: true, was.Cur: false} {
		err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: was.Max})
		p := checkDescriptors()
		if err := errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &was)); err != nil || (p != nil) != told {
			t.Errorf("with a limit of %d the problem is %v: %v", limit, p, err)
		}
	}
}
