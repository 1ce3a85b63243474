package command

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/node"
)

func TestMetricsPort(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.DiscardHandler)
	n, err := node.Start(t.Context(), node.Config{Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := n.Etcd().Put(t.Context(), "password", "hunter2"); err != nil {
		t.Fatal(err)
	}
	h := metricsHandler(n.Socket, log)
	for request, want := range map[string]int{
		"GET /metrics": 200, "GET /livez": 200, "HEAD /healthz": 200, "GET /readyz": 200,
		"GET /readyz/safe-to-stop": 503, "GET /readyz?safe_to_stop=true": 400,
		"GET /": 404, "GET /v1/keys/password": 404, "GET /metrics/../v1/keys": 404, "GET /debug/pprof/": 404,
		"PUT /v1/keys/password": 405, "POST /metrics": 405,
	} {
		method, path, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, "http://box1.acme.example:4783"+path, nil))
		if w.Code != want || strings.Contains(w.Body.String(), "hunter2") {
			t.Errorf("%s: status %d, want %d: %.200s", request, w.Code, want, w.Body)
		}
	}
}

func TestMetricsAddr(t *testing.T) {
	for text, want := range map[string]string{
		":4783": "[::]:4783", "4783": "127.0.0.1:4783", "http://localhost:2381/": "127.0.0.1:2381", "[::1]:1": "[::1]:1",
		"true": "", "10.0.0.1": "", "::1": "", "https://10.0.0.1:1": "", ":70000": "",
	} {
		addr, err := (&daemonConfig{metricsListen: text}).metricsAddr()
		if (err != nil) != (want == "") || (err == nil && addr.String() != want) {
			t.Errorf("%s: %v, %v; want %q", text, addr, err, want)
		}
	}
}

// A stalledWriter is a scraper that has stopped reading.
type stalledWriter struct {
	http.ResponseWriter
	stall func()
}

func (w stalledWriter) Write(b []byte) (int, error) {
	w.stall()
	return len(b), nil
}

func TestStalledScrapersKeepNoSlot(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.DiscardHandler)
	n, err := node.Start(t.Context(), node.Config{Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	h := metricsHandler(n.Socket, log)
	var scrape func(stalled int)
	scrape = func(stalled int) { // each scrape runs while all earlier ones are stalled
		w := httptest.NewRecorder()
		h.ServeHTTP(stalledWriter{w, sync.OnceFunc(func() {
			if stalled < maxScrapes {
				scrape(stalled + 1)
			}
		})}, httptest.NewRequest("GET", "/metrics", nil))
		if w.Code != http.StatusOK {
			t.Errorf("beside %d stalled scrapers: status %d", stalled, w.Code)
		}
	}
	scrape(0)
}
