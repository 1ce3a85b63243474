package node_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A caller is another program's connection to the control socket.
type caller struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Scanner
}

type callerLine struct {
	Event, Hold, Code string
	Fence             int64
	From, Until       float64
}

func call(t *testing.T, socket, path string) *caller {
	t.Helper()
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.0\r\n\r\n", path); err != nil {
		t.Fatal(err)
	}
	return &caller{t, conn, bufio.NewScanner(conn)}
}

// until reads up to the line with that event.
func (c *caller) until(event string) (l callerLine) {
	c.t.Helper()
	for c.in.Scan() {
		if text := c.in.Text(); strings.HasPrefix(text, "{") {
			if err := json.Unmarshal([]byte(text), &l); err != nil {
				c.t.Error(err)
			}
			if l.Event == event {
				return l
			}
		}
	}
	c.t.Fatalf("the response ended without %s: %+v, %v", event, l, c.in.Err())
	return l
}

// A socket caller's locks are released when it disconnects, and not earlier, even while the node closes.
func TestCallers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := start(t, node.Config{Name: "box1"})
	ctx := testContext(t, 20*time.Second)
	var all []*caller
	for i := range 200 {
		all = append(all, call(t, n.Socket(), fmt.Sprint("/v1/locks/", i)))
	}
	for _, c := range all {
		if l := c.until("held"); l.From <= 0 || l.Until <= l.From {
			t.Errorf("held: %+v", l)
		}
	}
	info, err := n.Mutex("7").Info(ctx)
	if err != nil || len(info.Holders) != 1 || info.Holders[0].Owner != fmt.Sprint("box1:", os.Getpid()) {
		t.Errorf("the holder is shown as %+v, %v", info, err)
	}
	for _, c := range all {
		c.conn.Close()
	}
	for i := range all { // far within the TTL
		h, err := n.Mutex(fmt.Sprint(i)).Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := h.Release(ctx); err != nil {
			t.Error(err)
		}
	}

	last := call(t, n.Socket(), "/v1/locks/last")
	last.until("held")
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	if l := last.until("stop"); l.Code != "stop" {
		t.Errorf("while the node closes: %+v", l)
	}
	select {
	case err := <-closed:
		t.Errorf("the node did not wait for its caller: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	last.conn.Close()
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

// A node that restarts after a kill releases its own process's locks, but not its callers'.
func TestCallersOutliveTheirNode(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testenv.ShortDir(t), "d")
	kill := startChild(t, dir)
	c := call(t, filepath.Join(dir, "peer.sock"), "/v1/locks/of-a-caller")
	c.until("held")
	kill()
	n := start(t, node.Config{DataDir: dir})
	ctx := testContext(t, 20*time.Second)
	h, err := n.Mutex("held").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(ctx)
	if _, err := n.Mutex("of-a-caller").TryLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("the caller's lock: %v", err)
	}
}
