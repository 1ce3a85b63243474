package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

func TestRemote(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	r := node.Remote{Socket: n.Socket()}
	ctx := testContext(t, 10*time.Second)
	if err := r.WaitReady(ctx, true); err != nil {
		t.Fatal(err)
	}
	s, err := r.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if s.Name != "box" || s.ID != n.Status().ID || s.Phase != node.Running || !s.Quorum {
		t.Errorf("status = %+v", s)
	}
	for e, err := range r.Events(ctx) { // which may come a little later
		if err != nil {
			t.Fatal(err)
		}
		if e.Type == "ready" {
			break
		}
	}
	var ids, types []string
	for e, err := range r.Events(ctx, node.EventOptions{Backlog: true}) {
		if err != nil {
			t.Fatal(err)
		}
		ids, types = append(ids, e.ID), append(types, e.Type)
	}
	if len(types) < 2 || types[0] != "started" {
		t.Fatalf("events = %v", types)
	}
	var resumed []string
	for e, err := range r.Events(ctx, node.EventOptions{Backlog: true, After: ids[0]}) {
		if err != nil {
			t.Fatal(err)
		}
		resumed = append(resumed, e.ID)
	}
	if len(resumed) < len(ids)-1 || resumed[0] != ids[1] {
		t.Errorf("resumed after %s: %v", ids[0], resumed)
	}
	for e, err := range r.Events(ctx, node.EventOptions{Backlog: true, After: "feedface-7"}) {
		if err != nil || e.Type != "reset" {
			t.Errorf("first event after an unknown one: %+v, %v", e, err)
		}
		break
	}
}

// An event stream ends when the node closes, and does not block Close.
func TestRemoteFollowEndsWithTheNode(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	ctx := testContext(t, 10*time.Second)
	began, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		first := true
		for _, err := range (node.Remote{Socket: n.Socket()}).Events(ctx) {
			if first {
				close(began)
				first = false
			}
			if err != nil {
				ended <- err
				return
			}
		}
		ended <- nil
	}()
	<-began
	if err := n.Close(); err != nil { // fails if the stream blocked it past its timeout
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, io.EOF) {
		t.Errorf("the stream ended with %v", err)
	}
}

// The event stream of a killed node stops like that of a stopped one.
func TestRemoteFollowOfAKilledNode(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	kill := startChild(t, dir)
	for _, err := range (node.Remote{Socket: filepath.Join(dir, "peer.sock")}).Events(testContext(t, 10*time.Second)) {
		kill()
		if err != nil && !errors.Is(err, io.EOF) {
			t.Errorf("the stream ended with %v", err)
		}
	}
}

func TestRemoteWithoutANode(t *testing.T) {
	t.Parallel()
	sock := filepath.Join(testenv.ShortDir(t), "peer.sock")
	_, err := node.Remote{Socket: sock}.Status(t.Context())
	if p, ok := errors.AsType[*node.Error](err); !errors.Is(err, node.ErrSocket) || !ok || !strings.Contains(p.Do, "peer dev") {
		t.Errorf("err = %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 120*time.Millisecond)
	defer cancel()
	if err := (node.Remote{Socket: sock}).WaitReady(ctx, false); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("WaitReady: %v", err)
	}
	if _, err := node.Dial(t.Context(), sock); !errors.Is(err, node.ErrSocket) {
		t.Errorf("Dial: %v", err)
	}
}

func TestDialUsesDefaultSocket(t *testing.T) {
	sock := filepath.Join(testenv.ShortDir(t), "peer.sock")
	t.Setenv("PEER_SOCKET", sock)
	if _, err := node.Dial(t.Context(), ""); !errors.Is(err, node.ErrSocket) || !strings.Contains(err.Error(), sock) {
		t.Errorf("Dial: %v", err)
	}
}

func TestDialSharesWaitQueue(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	ctx := testContext(t, 20*time.Second)
	c, err := node.Dial(ctx, n.Socket())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	h, err := c.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Mutex("x").TryLock(ctx); err == nil {
		t.Fatal("the node took a lock that another process holds")
	}
	if err := h.Release(ctx); err != nil {
		t.Fatal(err)
	}
	mine, err := n.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if mine.Fence() <= h.Fence() {
		t.Errorf("fences %d, then %d", h.Fence(), mine.Fence())
	}
	if err := mine.Release(ctx); err != nil {
		t.Fatal(err)
	}
}

// A client, for example in a container, may see the socket directory under another path, while the path that the node
// reports leads to a different node.
func TestDialByAnotherPath(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	here, there := filepath.Join(dir, "here"), filepath.Join(dir, "there")
	n := start(t, node.Config{Socket: filepath.Join(here, "peer.sock")})
	if err := os.Rename(here, there); err != nil {
		t.Fatal(err)
	}
	stranger := start(t, node.Config{Socket: filepath.Join(here, "peer.sock")})
	ctx := testContext(t, 20*time.Second)
	c, err := node.Dial(ctx, filepath.Join(there, "peer.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	if _, err := c.Etcd().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	for x, want := range map[*node.Node]int{n: 1, stranger: 0} {
		if r, err := x.Etcd().Get(ctx, "k"); err != nil || len(r.Kvs) != want {
			t.Errorf("the node on %s has %v, %v, want %d keys", x.Socket(), r, err, want)
		}
	}
}

// A socket client survives the loss of its node's data, as on each restart of `peer dev`, and drops its cached state.
func TestDialOutlivesTheData(t *testing.T) {
	t.Parallel()
	cfg := node.Config{Socket: filepath.Join(testenv.ShortDir(t), "peer.sock")}
	n := start(t, cfg)
	ctx := testContext(t, 40*time.Second)
	c, err := node.Dial(ctx, cfg.Socket, recipes.Options{TTL: recipes.MinTTL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	handled := make(chan int)
	q := recipes.NewQueue[int](c, "q", recipes.QueueOptions{Bound: 3})
	go q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
		handled <- d.Value
		return nil
	})
	var h *recipes.Held
	use := func(i int, instance string) {
		t.Helper()
		if _, err := n.Register(ctx, recipes.Instance{Service: "mail", ID: instance, Addr: "10.0.0.1:80"}); err != nil {
			t.Fatal(err)
		}
		if h, err = c.Mutex("x").Lock(ctx); err != nil {
			t.Fatal(err)
		}
		if r, err := q.Enqueue(ctx, i, recipes.ItemOptions{ID: "a"}); err != nil || r.Duplicate || <-handled != i {
			t.Fatalf("enqueue: %+v, %v", r, err)
		}
		for list, fresh := range c.Service("mail").Watch(ctx) {
			if len(list) == 1 && list[0].ID == instance {
				return
			}
			t.Log(list, fresh)
		}
		t.Fatal("the instance is not seen")
	}
	use(1, "old")
	for range 100 {
		if _, err := n.Etcd().Put(ctx, "k", ""); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = start(t, cfg)
	<-h.Lost()
	use(2, "new")
}

// A socket client reconnects quickly. With gRPC's default backoff, eight attempts would take 40 s.
func TestDialReconnects(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	control, err := net.Listen("unix", filepath.Join(dir, "peer.sock"))
	if err != nil {
		t.Fatal(err)
	}
	gone, err := net.Listen("unix", filepath.Join(dir, "etcd.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer gone.Close()
	s := node.Status{Version: node.StatusVersion, Phase: node.Running}
	s.Etcd.Socket = filepath.Join(dir, "etcd.sock")
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(s) })}
	go web.Serve(control)
	defer web.Close()
	ctx := testContext(t, 10*time.Second)
	c, err := node.Dial(ctx, filepath.Join(dir, "peer.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(ctx)
	go c.Etcd().Get(ctx, "x") // the first use connects
	began := time.Now()
	for range 8 {
		conn, err := gone.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("eight tries took %v", took)
	}
}

func TestControlHTTP(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	if err := n.Ready(testContext(t, 10*time.Second)); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		method, path string
		code         int
	}{
		{"GET", "/livez", 200}, {"GET", "/readyz", 200}, {"GET", "/v1/status", 200},
		{"GET", "/v1/nothing", 404}, {"POST", "/v1/status", 405}, {"DELETE", "/v1/events", 405},
	} {
		resp := request(t, n, tt.method, tt.path)
		if resp.StatusCode != tt.code {
			t.Errorf("%s %s: %d, want %d", tt.method, tt.path, resp.StatusCode, tt.code)
		}
	}
	resp := request(t, n, "GET", "/v1/status")
	var raw map[string]json.RawMessage
	if err := json.NewDecoder(resp.Body).Decode(&raw); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"version", "name", "id", "cluster", "phase", "quorum", "leader", "members", "problems", "etcd"} {
		if _, ok := raw[key]; !ok {
			t.Errorf("status has no %q", key)
		}
	}
	if string(raw["problems"]) != "[]" {
		t.Errorf("problems = %s, want []", raw["problems"])
	}
	lines := bufio.NewScanner(request(t, n, "GET", "/v1/events?follow=false").Body)
	for _, prefix := range []string{"id: ", "event: started", `data: {"id":`} {
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), prefix) {
			t.Errorf("event stream reports %q, want %q", lines.Text(), prefix)
		}
	}
}

func request(t *testing.T, n *node.Node, method, path string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://node"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	tr := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", n.Socket())
	}}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// Even hundreds of readers of the events do not block a request for the status.
func TestStatusBesideManyReaders(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	ctx, cancel := context.WithCancel(testContext(t, 10*time.Second))
	r := node.Remote{Socket: n.Socket()}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	responded := make(chan struct{}, 300)
	for range cap(responded) {
		readers.Go(func() {
			first := true
			for range r.Events(ctx) { // an event, or that there are too many readers
				if first {
					responded <- struct{}{}
				}
				first = false
			}
		})
	}
	for range cap(responded) {
		select {
		case <-responded:
		case <-time.After(time.Minute):
			t.Fatal("some are neither served nor refused")
		}
	}
	if _, err := r.Status(ctx); err != nil {
		t.Error(err)
	}
}
