package node_test

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// Each option mounts its own routes, and none of the other's.
func TestHandlerOptions(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	ctx := testContext(t, 2*time.Minute)
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	options := []node.HandlerOptions{{}, {Write: true}, {Hold: true}, {Write: true, Hold: true}}
	rows := []struct {
		request, body string
		want          [4]int // by options
	}{
		{"GET /v1/locks", "", [4]int{200, 200, 200, 200}},
		{"PUT /v1/settings/x", "1", [4]int{405, 200, 405, 200}},
		{"POST /v1/queues/x/items", "1", [4]int{405, 201, 405, 201}},
		{"POST /v1/schedules/none/runs", "", [4]int{405, 404, 405, 404}},
		{"POST /v1/locks/x", "", [4]int{405, 405, 200, 200}},
		{"POST /v1/elections/x", "", [4]int{405, 405, 200, 200}},
		{"POST /v1/semaphores/x?limit=9", "", [4]int{405, 405, 200, 200}},
		{"POST /v1/queues/x/consumers", "", [4]int{405, 405, 200, 200}},
		{"POST /v1/schedules/x?every=1h", "", [4]int{405, 405, 200, 200}},
		{"POST /v1/services/x", `{"addr": "-"}`, [4]int{405, 405, 200, 200}},
		{"GET /v1/holds/none", "", [4]int{404, 404, 410, 410}},
		{"PUT /v1/holds/none/settings/x", "1", [4]int{405, 404, 403, 410}},
		{"DELETE /v1/schedules/x", "", [4]int{405, 405, 405, 405}},
		{"GET /v1/keys/x", "", [4]int{404, 404, 404, 404}},
		{"POST /v1/members/leave", "", [4]int{405, 404, 405, 404}},
	}
	for i, o := range options {
		server := httptest.NewServer(http.StripPrefix("/cluster", n.Handler(o)))
		for _, row := range rows {
			method, path, _ := strings.Cut(row.request, " ")
			r, _ := http.NewRequestWithContext(ctx, method, server.URL+"/cluster"+path, strings.NewReader(row.body))
			resp, err := server.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != row.want[i] {
				t.Errorf("%+v: %s: %s, want %d", o, row.request, resp.Status, row.want[i])
			}
		}
		server.Close()
	}
}

// Topic routes are opt-in, so existing handlers neither expose nor modify topics.
func TestHandlerTopics(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	ctx := testContext(t, 2*time.Minute)
	if _, err := recipes.NewTopic[int](n, "tidings").Publish(ctx, 1); err != nil {
		t.Fatal(err)
	}
	requests := []string{"GET /v1/topics", "GET /v1/topics/tidings/messages", "POST /v1/topics/tidings/messages",
		"POST /v1/topics/tidings/subscribers/a", "DELETE /v1/topics/tidings/subscribers/a", "POST /v1/topics/tidings/subscribers/a/skip"}
	for _, c := range []struct {
		node.HandlerOptions
		want []int
	}{
		{node.HandlerOptions{Write: true, Hold: true, Operate: true}, []int{404, 404, 404, 404, 404, 404}},
		{node.HandlerOptions{Topics: true}, []int{200, 200, 405, 405, 405, 405}},
		{node.HandlerOptions{Topics: true, Write: true}, []int{200, 200, 201, 405, 405, 405}},
		{node.HandlerOptions{Topics: true, Hold: true}, []int{200, 200, 405, 200, 405, 405}},
		{node.HandlerOptions{Topics: true, Operate: true}, []int{200, 200, 405, 405, 204, 400}},
	} {
		server := httptest.NewServer(n.Handler(c.HandlerOptions))
		send := func(request, body string) *http.Response {
			method, path, _ := strings.Cut(request, " ")
			r, _ := http.NewRequestWithContext(ctx, method, server.URL+path, strings.NewReader(body))
			resp, err := server.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			return resp
		}
		r := send("GET /", "")
		page, _ := io.ReadAll(r.Body)
		r.Body.Close()
		if strings.Contains(string(page), `<section id="topics"`) != c.Topics {
			t.Errorf("%+v: the page has topics: %t", c.HandlerOptions, !c.Topics)
		}
		for { // a slow metric is omitted from the response
			r = send("GET /metrics", "")
			metrics, _ := io.ReadAll(r.Body)
			r.Body.Close()
			has := strings.Contains(string(metrics), `quorate_topic_messages{topic="tidings"}`)
			if has && !c.Topics {
				t.Errorf("%+v: /metrics has topics", c.HandlerOptions)
			}
			if has || !c.Topics {
				break
			}
			time.Sleep(100 * time.Millisecond) // send fails the test once ctx expires
		}
		for i, request := range requests {
			r := send(request, "{}")
			r.Body.Close()
			if r.StatusCode != c.want[i] {
				t.Errorf("%+v: %s: %s, want %d", c.HandlerOptions, request, r.Status, c.want[i])
			}
		}
		server.Close()
	}
}

// A caller holds a lock over HTTP/2 with TLS, as a web page does. No list shows its ID, and all responses
// end with the node.
func TestHandlerHolds(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{Name: "box"})
	ctx := testContext(t, 2*time.Minute)
	server := httptest.NewUnstartedServer(n.Handler(node.HandlerOptions{Hold: true}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	send := func(method, path, body string) *http.Response {
		t.Helper()
		r, _ := http.NewRequestWithContext(ctx, method, server.URL+path, strings.NewReader(body))
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	text := func(r *http.Response) string {
		defer r.Body.Close()
		b, _ := io.ReadAll(r.Body)
		return string(b)
	}
	var held callerLine
	lock := send("POST", "/v1/locks/x", "")
	defer lock.Body.Close()
	for lines := bufio.NewScanner(lock.Body); held.Event != "held" && lines.Scan(); {
		json.Unmarshal(lines.Bytes(), &held)
	}
	if held.Hold == "" || held.Until != 0 || lock.Header.Get("X-Accel-Buffering") != "no" {
		t.Fatalf("%+v, %v", held, lock.Header)
	}
	if shown := text(send("GET", "/v1/locks/x", "")); !strings.Contains(shown, `"owner": "127.0.0.1:`) {
		t.Errorf("the lock is shown as %s", shown)
	}
	for _, path := range []string{"/", "/v1/locks", "/v1/status", "/v1/events?follow=false", "/metrics"} {
		if strings.Contains(text(send("GET", path, "")), held.Hold) {
			t.Errorf("%s shows the ID of a hold", path)
		}
	}
	if body := text(send("GET", "/v1/holds/"+held.Hold, "")); !strings.Contains(body, `"seconds":`) {
		t.Errorf("GET of the hold: %s", body)
	}
	if r := send("DELETE", "/v1/holds/"+held.Hold, ""); r.StatusCode != http.StatusNoContent {
		t.Errorf("DELETE: %s", text(r))
	}

	open := []*http.Response{send("POST", "/v1/services/x", `{"addr": "-"}`), send("POST", "/v1/queues/x/consumers", "")}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	for _, r := range open {
		if all := text(r); !strings.Contains(all, `"code":"closing"`) {
			t.Errorf("%s ended with %s", r.Request.URL.Path, all)
		}
	}
}
