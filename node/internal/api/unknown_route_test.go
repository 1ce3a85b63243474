package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/quorate/quorate/node/internal/api"
)

func TestUnknownRouteHasHint(t *testing.T) {
	mux := http.NewServeMux()
	api.API{}.Route(mux)
	for _, tt := range []struct {
		method, path string
		status       int
		hint         string
	}{
		{"PUT", "/v1/kv/service/a", 404, "/v1/keys/NAME"},
		{"GET", "/v1/lock/a", 404, "/v1/locks/NAME"},
		{"GET", "/v1/health/service/web", 404, "/v1/services/NAME"},
		{"GET", "/v1/catalog/nodes", 404, "/v1/members"},
		{"GET", "/health", 404, "/readyz"},
		{"GET", "/v1", 404, "/v1/openapi.json"},
		{"POST", "/v1/members", 405, "GET, HEAD"},
	} {
		w := send(api.WithRouteHints(mux), tt.method, tt.path, "")
		if w.Code != tt.status || w.Header().Get("Content-Type") != "application/json" || !strings.Contains(w.Body.String(), tt.hint) {
			t.Errorf("%s %s: %d %s", tt.method, tt.path, w.Code, w.Body)
		}
	}
}
