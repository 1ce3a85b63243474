package node_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// Operator routes are opt-in, so existing handlers do not expose them.
func TestHandlerOperates(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	requests := []string{"PUT /v1/queues/jobs/pause", "GET /v1/settings/limits/versions", "POST /v1/locks/a/break?fence=7",
		"DELETE /v1/topics/logs/messages", "PUT /v1/settings/limits", "POST /v1/members/leave"}
	for options, served := range map[*node.HandlerOptions]int{{Write: true, Hold: true, Topics: true}: 0,
		{Operate: true}: 3, {Operate: true, Hold: true, Topics: true}: 4} {
		options.Hosts = []string{"example.com"}
		h := n.Handler(*options)
		for i, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
			if got := w.Code < 300 || w.Code == http.StatusConflict || strings.Contains(w.Body.String(), "no-topic"); got != (i < served) {
				t.Errorf("%+v: %s gets %d: %s", *options, request, w.Code, w.Body)
			}
		}
	}
}

// Only a handler with Operate has buttons. The control socket has none, since peer page forwards its page.
func TestPageButtonsNeedOperate(t *testing.T) {
	t.Parallel()
	n := start(t, node.Config{})
	if _, err := recipes.NewQueue[int](n, "jobs").Enqueue(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	check := func(who, body string, want bool) {
		if !strings.Contains(body, `data-head="State"`) || strings.Contains(body, "data-route") != want {
			t.Errorf("%s should list the job, with buttons: %t\n%s", who, want, body)
		}
	}
	for _, operate := range []bool{false, true} {
		w := httptest.NewRecorder()
		h := n.Handler(node.HandlerOptions{Hosts: []string{"example.com"}, Write: true, Hold: true, Operate: operate})
		h.ServeHTTP(w, httptest.NewRequest("GET", "/?queue=jobs", nil))
		check("a handler", w.Body.String(), operate)
	}
	socket := &http.Client{Transport: web.UnixTransport(n.Socket())}
	defer socket.CloseIdleConnections()
	r, err := socket.Get("http://node/?queue=jobs")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	check("the socket", string(body), false)
}
