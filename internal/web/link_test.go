package web_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/quorate/quorate/internal/web"
)

// A link to the page works from anywhere, but no other site can read the page.
func TestLinked(t *testing.T) {
	t.Parallel()
	h := web.Linked("/", web.Guard([]string{"acme.example"}, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	for _, c := range []struct {
		name, method, path, host, mode, dest string
		want                                 int
	}{
		{"a link", "GET", "/", "acme.example", "navigate", "document", 200},
		{"a frame", "GET", "/", "acme.example", "navigate", "iframe", 403},
		{"a script that reads", "GET", "/", "acme.example", "cors", "empty", 403},
		{"a script that only sends", "GET", "/", "acme.example", "no-cors", "empty", 403},
		{"a form", "POST", "/", "acme.example", "navigate", "document", 403},
		{"a link to data", "GET", "/v1/status", "acme.example", "navigate", "document", 403},
		{"a link by a name that leads here", "GET", "/", "evil.example", "navigate", "document", 421},
	} {
		r, w := httptest.NewRequest(c.method, c.path, nil), httptest.NewRecorder()
		r.Host = c.host
		r.Header.Set("Sec-Fetch-Site", "cross-site")
		r.Header.Set("Sec-Fetch-Mode", c.mode)
		r.Header.Set("Sec-Fetch-Dest", c.dest)
		h.ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%s: %d, want %d", c.name, w.Code, c.want)
		}
	}
}
