package command_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/testenv"
)

// peer page exposes only the page and its events, only to a local browser that knows the URL, and rejects cross-site
// requests.
func TestPagePort(t *testing.T) {
	dir := testenv.ShortDir(t)
	socket := filepath.Join(dir, "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var requests []string
	node := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.URL.Path == "/v1/status" {
			io.WriteString(w, `{"version":1}`)
			return
		}
		requests = append(requests, r.Method+" "+r.URL.String()+" "+r.Header.Get("Cookie"))
	})}
	go node.Serve(l)
	defer node.Close()

	ctx, cancel := context.WithCancel(t.Context())
	r, w := io.Pipe()
	app, _, _ := acme()
	app.Writer = w
	code := make(chan int, 1)
	go func() {
		code <- command.Run(ctx, app, []string{"acme", "cluster", "page", "--socket", socket})
	}()
	line, err := bufio.NewReader(r).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	url := strings.TrimSpace(line)
	host, key, _ := strings.Cut(strings.TrimPrefix(url, "http://"), "/")
	if !strings.HasPrefix(host, "127.0.0.1:") || len(key) != 33 {
		t.Fatalf("the address is %s", url)
	}
	send := func(method, path, host, origin string) (int, string) {
		t.Helper()
		req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(url, key)+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		req.Header.Set("Cookie", "of=others")
		if origin != "" {
			req.Header.Set("Origin", origin)
		}
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(body)
	}
	for _, c := range []struct {
		method, path, host, origin string
		want                       int
	}{
		{"GET", key, "", "", 200},
		{"GET", key, "localhost:8080", "", 200}, // through ssh -L 8080:
		{"GET", key + "v1/events", "", "", 404},
		{"GET", "", "", "", 404},
		{"GET", "v1/events", "", "", 404},
		{"GET", strings.Repeat("0", 32) + "/", "", "", 404},
		{"GET", key + "v1/status", "", "", 404},
		{"GET", key + "v1/settings/x", "", "", 404},
		{"GET", key + "v1/snapshots", "", "", 404},
		{"POST", key, "", "", 405},
		{"POST", key + "v1/members/leave", "", "", 404},
		{"GET", key, "evil.example", "", 421},
		{"GET", key, "", "http://localhost:3000", 403},
	} {
		if got, _ := send(c.method, c.path, c.host, c.origin); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
	mu.Lock()
	if want := []string{"GET / ", "GET / "}; !slices.Equal(requests, want) {
		t.Errorf("the node was asked for %q, want %q", requests, want)
	}
	mu.Unlock()
	cancel()
	select {
	case <-code:
	case <-time.After(time.Minute):
		t.Error("the command did not exit")
	}
}
