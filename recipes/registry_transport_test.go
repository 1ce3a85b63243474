package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// web is a service with real servers on loopback.
type web struct {
	t *testing.T
	c *recipes.Client
}

func newWeb(t *testing.T) *web { return &web{t, nodetest.New(t).Recipes()} }

// serve starts a server and registers it.
func (w *web) serve(id string, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(h)
	w.t.Cleanup(s.Close)
	w.register(id, s.Listener.Addr().String())
	return s
}

func (w *web) register(id, addr string) {
	w.t.Helper()
	if _, err := w.c.Register(w.t.Context(), recipes.Instance{Service: "web", ID: id, Addr: addr}); err != nil {
		w.t.Fatal(err)
	}
}

// refusingAddr is an address that refuses connections.
func refusingAddr(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// client waits until the local cache has n instances.
func (w *web) client(n int, opts ...recipes.TransportOptions) *http.Client {
	s := w.c.Service("web")
	for list := range s.Watch(w.t.Context()) {
		if len(list) == n {
			break
		}
	}
	c := &http.Client{Transport: s.RoundTripper(opts...)}
	w.t.Cleanup(c.CloseIdleConnections)
	return c
}

func name(id string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s %s%s %s", id, r.Method, r.Host, r.URL.Path, body)
	}
}

func text(t *testing.T, r *http.Response, err error) string {
	t.Helper()
	if err != nil {
		t.Error(err)
		return ""
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Error(err)
	}
	return string(b)
}

// Requests are balanced, and an unreachable instance is skipped for any method, whether or not the body can be
// replayed.
func TestRoundTripper(t *testing.T) {
	w := newWeb(t)
	w.serve("a", name("a"))
	w.serve("b", name("b"))
	w.register("dead", refusingAddr(t))
	for pname, p := range map[string]recipes.Policy{"round robin": recipes.RoundRobin, "least loaded": recipes.LeastLoaded} {
		c := w.client(3, recipes.TransportOptions{Policy: p})
		got := map[string]int{}
		for i := range 40 {
			body := io.Reader(strings.NewReader("mail"))
			if i%2 == 0 {
				body = io.MultiReader(body) // net/http cannot replay it
			}
			r, err := c.Post("http://web/in/box", "text/plain", body)
			got[text(t, r, err)]++
		}
		if len(got) != 2 || got["a POST web/in/box mail"] < 5 || got["b POST web/in/box mail"] < 5 {
			t.Errorf("%s: %v", pname, got)
		}
	}
}

// A request that may have been sent is repeated only if that is safe, and once.
func TestRoundTripperRepeats(t *testing.T) {
	w := newWeb(t)
	var calls atomic.Int32
	breaks := func(http.ResponseWriter, *http.Request) {
		calls.Add(1)
		panic(http.ErrAbortHandler) // the connection closes without a response
	}
	for _, id := range []string{"a", "b", "c", "d"} {
		w.serve(id, breaks)
	}
	c := w.client(4)
	for _, x := range []struct {
		method string
		key    bool
		body   io.Reader
		calls  int32
	}{
		{"GET", false, nil, 2},
		{"POST", false, nil, 1},
		{"POST", true, strings.NewReader("x"), 2},
		{"PUT", true, io.MultiReader(strings.NewReader("x")), 1},
	} {
		req, err := http.NewRequestWithContext(t.Context(), x.method, "http://web/", x.body)
		if err != nil {
			t.Fatal(err)
		}
		if x.key {
			req.Header.Set("Idempotency-Key", "1")
		}
		calls.Store(0)
		if r, err := c.Do(req); err == nil {
			r.Body.Close()
			t.Errorf("%+v: answered", x)
		}
		if n := calls.Load(); n != x.calls {
			t.Errorf("%+v: sent %d times, want %d", x, n, x.calls)
		}
	}
}

// The RoundTripper contract: the body is closed exactly when no attempt needs it any more, and the context cancels the
// call. Errors name the service.
func TestRoundTripperContract(t *testing.T) {
	w := newWeb(t)
	w.register("dead", refusingAddr(t))
	c := w.client(1)
	closed := &closing{Reader: strings.NewReader("x"), closed: make(chan struct{})}
	if r, err := c.Post("http://web/", "text/plain", closed); err == nil {
		r.Body.Close()
		t.Error("the request succeeded")
	}
	<-closed.closed

	_, err := c.Get("http://web/")
	if err == nil || errors.Is(err, recipes.ErrNoInstance) {
		t.Errorf("with no reachable instance: %v", err) // the last instance's own error says more
	}
	other := &http.Client{Transport: w.c.Service("none").RoundTripper()}
	if _, err := other.Get("http://none/"); !errors.Is(err, recipes.ErrNoInstance) {
		t.Errorf("with nobody registered: %v", err)
	}

	hang := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		<-hang
	}))
	defer s.Close()
	defer close(hang)
	w.register("slow", s.Listener.Addr().String())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, "GET", "http://web/", nil)
	if _, err := w.client(2).Do(req); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with no responsive instance: %v", err)
	}

	// Requests to other hosts pass through.
	plain := httptest.NewServer(name("plain"))
	defer plain.Close()
	r, err := c.Get(plain.URL + "/x")
	if got := text(t, r, err); !strings.HasPrefix(got, "plain GET 127.0.0.1:") {
		t.Errorf("another host: %q", got)
	}
}

// A caller that cancels during the dial does not count against the instance.
func TestRoundTripperCancelled(t *testing.T) {
	w := newWeb(t)
	w.serve("a", name("a"))
	w.serve("b", name("b"))
	dialing := make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	first := sync.OnceFunc(func() {
		close(dialing)
		<-ctx.Done()
	})
	base := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		first()
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
	c := w.client(2, recipes.TransportOptions{Base: base})
	go func() {
		<-dialing
		cancel()
	}()
	req, _ := http.NewRequestWithContext(ctx, "GET", "http://web/", nil)
	if _, err := c.Do(req); !errors.Is(err, context.Canceled) {
		t.Fatalf("given up: %v", err)
	}
	got := map[string]int{}
	for range 10 {
		r, err := c.Get("http://web/")
		got[text(t, r, err)]++
	}
	if len(got) != 2 {
		t.Errorf("of two instances these answer: %v", got)
	}
}

type closing struct {
	io.Reader
	once   sync.Once
	closed chan struct{}
}

func (c *closing) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

// Callers that never close a finished body leave nothing behind.
func TestRoundTripperUnclosedBody(t *testing.T) {
	w := newWeb(t)
	w.serve("a", func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.URL.RawQuery) })
	var sent context.Context
	base := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		sent = r.Context()
		return http.DefaultTransport.RoundTrip(r)
	})
	c := w.client(1, recipes.TransportOptions{Base: base})
	for _, body := range []string{"", "text"} {
		resp := must(c.Get("http://web/?" + body))
		if body != "" {
			must(io.ReadAll(resp.Body))
		}
		if sent.Err() == nil || resp.Request.Context().Err() != nil {
			t.Errorf("body %q: the attempt has %v, and the request %v", body, sent.Err(), resp.Request.Context().Err())
		}
	}
}

func TestRoundTripperAdvisesDroppingThePort(t *testing.T) {
	base := roundTripFunc(func(*http.Request) (*http.Response, error) { return nil, &net.DNSError{Name: "web", IsNotFound: true} })
	_, err := newWeb(t).client(0, recipes.TransportOptions{Base: base}).Get("http://web:8080/")
	if _, ok := errors.AsType[*net.DNSError](err); !ok || !strings.Contains(err.Error(), "leave the port out") {
		t.Error(err)
	}
}
