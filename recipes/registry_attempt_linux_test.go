package recipes_test

import (
	"bytes"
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

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/recipes"
)

// A wiredWeb is a service whose two servers, and whose client, are machines on a switch.
type wiredWeb struct {
	*web
	lan     *lan.LAN
	servers [2]*recipes.Registration
	client  *http.Client
	handled [2]atomic.Int32 // requests for a path other than /
}

const wiredClient = 2 // the machine's number

// newWiredWeb serves with h, but answers / at once. The client prefers server 0.
func newWiredWeb(t *testing.T, http2 bool, h http.HandlerFunc) *wiredWeb {
	l, err := lan.New(3)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	w := &wiredWeb{web: newWeb(t), lan: l}
	var base *http.Transport
	for i := range w.servers {
		s := &httptest.Server{EnableHTTP2: http2, Config: &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" {
				w.handled[i].Add(1)
				h(rw, r)
			}
		})}}
		addr := fmt.Sprintf("10.98.0.%d:443", i+1)
		l.Machines[i].Do(func() { s.Listener = must(net.Listen("tcp", addr)) })
		s.StartTLS()
		t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
		base = s.Client().Transport.(*http.Transport).Clone()
		w.servers[i] = must(w.c.Register(t.Context(), recipes.Instance{Service: "web", Addr: addr, Zone: fmt.Sprint(i)}))
	}
	base.TLSClientConfig.ServerName = "example.com"
	base.DialContext = func(_ context.Context, network, addr string) (conn net.Conn, err error) {
		l.Machines[wiredClient].Do(func() { conn, err = net.DialTimeout(network, addr, time.Second) })
		return conn, err
	}
	service := w.c.Service("web", recipes.ServiceOptions{Zone: "0"})
	w.client = &http.Client{Timeout: time.Minute, Transport: service.RoundTripper(recipes.TransportOptions{Base: base})}
	t.Cleanup(w.client.CloseIdleConnections)
	check(t, w.fetch("GET", "/", nil)) // leaves an idle connection
	return w
}

func (w *wiredWeb) fetch(method, path string, body io.Reader) error {
	resp, err := w.client.Do(must(http.NewRequest(method, "https://web"+path, body)))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// fetchLater begins a request, and returns a function that waits for its result.
func (w *wiredWeb) fetchLater(method, path string) func() error {
	result := make(chan error, 1)
	go func() { result <- w.fetch(method, path, nil) }()
	return func() error { return <-result }
}

// keepBusy sends GETs until stop is called, and fails the test if one fails.
func (w *wiredWeb) keepBusy() (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for ; !stopped.Load(); time.Sleep(200 * time.Millisecond) {
			running.Go(func() {
				if err := w.fetch("GET", "/", nil); err != nil {
					w.t.Error(err)
				}
			})
		}
	})
	return func() { stopped.Store(true); running.Wait() }
}

func (w *wiredWeb) cut(machine int, cut bool) { check(w.t, w.lan.Cut(machine, cut)) }

func (w *wiredWeb) unlist() { check(w.t, w.servers[0].Close(w.t.Context())) }

// runTogether runs all subtests at once. They wait for the kernel's timers, and compute little.
func runTogether(t *testing.T, tests map[string]func(*testing.T)) {
	testenv.Long(t)
	var running sync.WaitGroup
	for name, test := range tests {
		running.Go(func() { t.Run(name, test) })
	}
	running.Wait()
}

func TestSilentMachine(t *testing.T) {
	respond := func(http.ResponseWriter, *http.Request) {}
	stream := func(http2 bool) func(*testing.T) {
		return func(t *testing.T) {
			w := newWiredWeb(t, http2, func(w http.ResponseWriter, r *http.Request) {
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			})
			resp := must(w.client.Get("https://web/stream"))
			defer resp.Body.Close()
			w.cut(0, true)
			w.unlist()
			if _, err := io.ReadAll(resp.Body); !errors.Is(err, recipes.ErrUnlisted) {
				t.Error(err)
			}
		}
	}
	runTogether(t, map[string]func(*testing.T){
		"get_is_repeated": func(t *testing.T) {
			w := newWiredWeb(t, true, respond) // with HTTP/2 no dial fails, so only the silence makes others avoid it
			w.cut(0, true)
			result := w.fetchLater("GET", "/once")
			defer w.keepBusy()()
			if err := result(); err != nil || w.handled[1].Load() != 1 {
				t.Errorf("handled %d times: %v", w.handled[1].Load(), err)
			}
		},
		"post_fails": func(t *testing.T) {
			w := newWiredWeb(t, false, respond)
			w.cut(0, true)
			result := w.fetchLater("POST", "/once")
			time.Sleep(time.Second)
			w.unlist()
			defer w.keepBusy()()
			if err := result(); !errors.Is(err, recipes.ErrUnlisted) || w.handled[1].Load() != 0 {
				t.Errorf("handled %d times: %v", w.handled[1].Load(), err)
			}
		},
		"stream_fails":       stream(false),
		"http2_stream_fails": stream(true),
	})
}

// A request that can still complete is left alone.
func TestLiveServerKeepsRequest(t *testing.T) {
	runTogether(t, map[string]func(*testing.T){
		"upload_read_late": func(t *testing.T) {
			w := newWiredWeb(t, false, func(_ http.ResponseWriter, r *http.Request) {
				time.Sleep(11 * time.Second)
				io.Copy(io.Discard, r.Body)
			})
			time.AfterFunc(500*time.Millisecond, w.unlist)
			check(t, w.fetch("POST", "/upload", bytes.NewReader(make([]byte, 16<<20))))
		},
		"own_link_down": func(t *testing.T) {
			w := newWiredWeb(t, false, func(http.ResponseWriter, *http.Request) {})
			w.cut(wiredClient, true)
			result := w.fetchLater("GET", "/once")
			time.Sleep(5 * time.Second)
			w.cut(wiredClient, false)
			if err := result(); err != nil || w.handled[1].Load() != 0 {
				t.Errorf("handled %d times elsewhere: %v", w.handled[1].Load(), err)
			}
		},
		"listed_server_cut_off": func(t *testing.T) {
			w := newWiredWeb(t, false, func(http.ResponseWriter, *http.Request) {})
			w.cut(0, true)
			result := w.fetchLater("POST", "/once")
			time.Sleep(10 * time.Second)
			w.cut(0, false)
			check(t, result())
		},
		"body_read_late": func(t *testing.T) {
			body := strings.Repeat("x", 30_000)
			w := newWiredWeb(t, false, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
			resp, err := w.client.Get("https://web/large")
			time.Sleep(time.Second) // all of it arrives
			w.cut(0, true)
			w.unlist()
			time.Sleep(13 * time.Second)
			if got := text(t, resp, err); got != body {
				t.Errorf("%d bytes", len(got))
			}
		},
	})
}
