package node_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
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
