package node_test

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

// By default only read-only routes are mounted. Streams outlast the server's timeouts, and close with the node.
func TestHandler(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	ctx := testContext(t, 20*time.Second)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(n.Handler())
	server.Config.ReadTimeout, server.Config.WriteTimeout = time.Second, time.Second
	server.Start()
	defer server.Close()
	send := func(method, path, accept string) *http.Response {
		t.Helper()
		r, err := http.NewRequestWithContext(ctx, method, server.URL+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept", accept)
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return resp
	}
	for path, want := range map[string]int{
		"/": 200, "/v1/status": 200, "/livez": 200, "/readyz": 200, "/v1/events?follow=false": 200, "/v1/queues": 200,
		"/v1/members": 200, "/v1/elections/x/leader": 503,
		"/v1/snapshots": 404, "/v1/members/remove": 404,
	} {
		if r := send(http.MethodGet, path, ""); r.StatusCode != want {
			t.Errorf("%s: %s", path, r.Status)
		}
	}
	for _, path := range []string{"/v1/members/leave", "/v1/restore", "/v1/snapshots"} {
		if r := send(http.MethodPost, path, ""); r.StatusCode != http.StatusMethodNotAllowed {
			t.Errorf("POST %s: %s", path, r.Status)
		}
	}

	writes := httptest.NewServer(n.Handler(node.HandlerOptions{Write: true}))
	defer writes.Close()
	for what, want := range map[[2]string]int{
		{http.MethodPut, "/v1/settings/x"}: 200, {http.MethodPost, "/v1/queues/x/items"}: 201,
		{http.MethodPost, "/v1/members/leave"}: 404, {http.MethodPost, "/v1/restore"}: 404,
	} {
		r, err := http.NewRequestWithContext(ctx, what[0], writes.URL+what[1], strings.NewReader("1"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := writes.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s %s: %s", what[0], what[1], resp.Status)
		}
	}

	events, locks := send(http.MethodGet, "/v1/events", ""), send(http.MethodGet, "/v1/locks", "text/event-stream")
	members := send(http.MethodGet, "/v1/members", "text/event-stream")
	time.Sleep(1200 * time.Millisecond) // longer than the server's timeouts
	h, err := n.Mutex("x").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(locks.Body); !strings.Contains(lines.Text(), `"name":"x"`); {
		if !lines.Scan() {
			t.Fatalf("the stream ended before it showed the lock: %v", lines.Err())
		}
	}
	if err := h.Release(ctx); err != nil {
		t.Error(err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if now, err := io.ReadAll(members.Body); err != nil || !strings.HasPrefix(string(now), `data: [{"id":"`) {
		t.Errorf("members: %s, %v", now, err)
	}
	for _, r := range []*http.Response{events, locks, members} {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			t.Errorf("%s did not end with the node: %v", r.Request.URL.Path, err)
		}
	}
}

// A proxy may decode the %2F in a queue's name. The error of a button must then name that, and not call the handler read-only.
func TestOperationWithDecodedSlash(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	for _, o := range []node.HandlerOptions{{Operate: true}, {Operate: true, Write: true}} {
		o.Hosts = []string{"example.com"}
		w := httptest.NewRecorder()
		n.Handler(o).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/queues/shop/mail/items/1/cancel", nil))
		if body := w.Body.String(); !strings.Contains(body, "%2F") || strings.Contains(body, "is read-only") {
			t.Errorf("%+v: status %d: %s", o, w.Code, body)
		}
	}
}
