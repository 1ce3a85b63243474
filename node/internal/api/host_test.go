package api_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/recipes"
)

// A host is a node's HTTP server in virtual time. Its connections are unbuffered.
type host struct {
	t        *testing.T
	bootTime time.Time
	conns    chan net.Conn
	server   *http.Server
	served   sync.WaitGroup
}

func (h *host) Accept() (net.Conn, error) {
	c, ok := <-h.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return c, nil
}
func (h *host) Close() error   { close(h.conns); return nil }
func (h *host) Addr() net.Addr { return &net.UnixAddr{} }

// uptime returns the host's uptime in virtual time.
func (h *host) uptime() (time.Duration, bool) { return time.Since(h.bootTime), true }

// serve starts a host that serves holds with the given client.
func serve(t *testing.T, client func() *recipes.Client, capacity int, options ...func(*api.Holds)) *host {
	h := &host{t: t, bootTime: time.Now().Add(-time.Hour), conns: make(chan net.Conn)}
	mux := http.NewServeMux()
	a := api.API{Name: "box1", Client: client, Streams: api.NewCapacity(10)}
	a.Route(mux)
	a.RouteOperations(mux)
	holds := &api.Holds{
		Client:   client,
		API:      api.API{Client: client},
		Caller:   func(*http.Request) string { return "box1:4711" },
		Capacity: api.NewCapacity(capacity),
		Uptime:   h.uptime,
	}
	for _, set := range options {
		set(holds)
	}
	holds.Route(mux)
	h.server = &http.Server{Handler: api.Normalize(mux), ReadTimeout: 5 * time.Second}
	h.served.Go(func() { h.server.Serve(h) })
	return h
}

func (h *host) stop() {
	h.server.Close()
	h.served.Wait()
}

func (h *host) dial() net.Conn {
	ours, theirs := net.Pipe()
	h.conns <- theirs
	return ours
}

// request sends a short request.
func (h *host) request(method, path string) (int, string) {
	h.t.Helper()
	c := h.dial()
	defer c.Close()
	go fmt.Fprintf(c, "%s %s HTTP/1.0\r\nHost: localhost\r\n\r\n", method, path)
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		h.t.Errorf("%s %s: %v", method, path, err)
		return 0, ""
	}
	b, _ := io.ReadAll(r.Body)
	return r.StatusCode, string(b)
}

type responseLine struct {
	Event, Hold, Code, What, Why, Do string
	Fence                            int64
	From, Until                      float64

	ID      string // of an item
	Attempt int
	Value   json.RawMessage
}

// A caller is a client that follows the hold protocol.
type caller struct {
	h      *host
	conn   net.Conn
	status int
	lines  chan responseLine // closed at the end of the response

	mu       sync.Mutex
	last     responseLine // the last "held" line
	released bool         // it has read that it lost the hold, or has closed the connection
}

// acquire sends a POST, and reads the response.
func (h *host) acquire(path string) *caller { return h.acquireSlowly(path, 0) }

// acquireSlowly is like acquire, but pauses after each line.
func (h *host) acquireSlowly(path string, pause time.Duration) *caller {
	c := &caller{h: h, conn: h.dial(), lines: make(chan responseLine, 1000)}
	h.served.Go(func() {
		defer close(c.lines)
		go fmt.Fprintf(c.conn, "POST %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path)
		r, err := http.ReadResponse(bufio.NewReader(c.conn), nil)
		if err != nil {
			return
		}
		c.status = r.StatusCode
		if r.StatusCode != http.StatusOK {
			var e responseLine
			b, _ := io.ReadAll(r.Body)
			json.Unmarshal(b, &e)
			c.lines <- e
			return
		}
		for in := bufio.NewScanner(r.Body); in.Scan(); {
			var e responseLine
			if err := json.Unmarshal(in.Bytes(), &e); err != nil {
				h.t.Errorf("line %q: %v", in.Text(), err)
			}
			c.record(e)
			select {
			case c.lines <- e:
			default: // the test has stopped reading
			}
			time.Sleep(pause)
		}
		c.record(responseLine{Event: "lost"})
	})
	return c
}

func (c *caller) record(e responseLine) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e.Event {
	case "held":
		c.last = e
	case "lost":
		c.released = true
	}
}

func (c *caller) close() {
	c.record(responseLine{Event: "lost"})
	c.conn.Close()
}

// await waits for the event.
func (c *caller) await(event string) responseLine {
	c.h.t.Helper()
	for e := range c.lines {
		if e.Event == event {
			return e
		}
		if e.Event == "" || e.Event == "lost" || e.Event == "stop" {
			c.h.t.Errorf("waiting for %s: %d %+v", event, c.status, e)
			return responseLine{}
		}
	}
	c.h.t.Errorf("the response ended without %s", event)
	return responseLine{}
}

// holds reports whether the caller holds the lock, judging by its last line and the clock.
func (c *caller) holds() bool {
	_, holds := c.hold()
	return holds
}

// hold returns the last "held" line, and whether it is still valid.
func (c *caller) hold() (last responseLine, valid bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, _ := c.h.uptime()
	return c.last, !c.released && c.last.From <= now.Seconds() && now.Seconds() < c.last.Until
}
