//go:build full

package recipes

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
)

// unplugged is a machine without a network: no connection can be made.
type unplugged struct{ tried map[string]int }

func (u unplugged) RoundTrip(req *http.Request) (*http.Response, error) {
	httptrace.ContextClientTrace(req.Context()).GetConn(req.URL.Host)
	u.tried[req.URL.Host]++
	return nil, errors.New("network is unreachable")
}

// If no instance is reachable, a request's cost is linear in their number.
func TestRoundTripperUnplugged(t *testing.T) {
	const n = 1000
	all := many(n)
	for i := range all {
		all[i].Addr = all[i].ID + ":80"
	}
	for _, zone := range []string{"", "z1"} {
		s := serviceOf(zone, all...)
		clockReads := 0 // one for each check whether an instance is avoided
		s.c = &Client{engine: &session.Engine{Clock: session.NewClock(func() time.Duration { clockReads++; return 0 })}}
		for range 2 { // in the second all are to be avoided
			clockReads = 0
			u := unplugged{map[string]int{}}
			c := http.Client{Transport: s.RoundTripper(TransportOptions{Base: u})}
			if _, err := c.Get("http://mail/"); err == nil {
				t.Fatal("the request succeeded")
			}
			if len(u.tried) != n {
				t.Errorf("zone %q: tried %d of %d", zone, len(u.tried), n)
			}
			for host, times := range u.tried {
				if times != 1 {
					t.Errorf("zone %q: tried %s %d times", zone, host, times)
				}
			}
			if clockReads > 10*n {
				t.Errorf("zone %q: %d clock reads for %d instances", zone, clockReads, n)
			}
		}
	}
}

// Connections are reused, even with more instances or concurrent requests than net/http's default pool holds.
func TestRoundTripperKeepsConnections(t *testing.T) {
	for _, x := range []struct{ instances, together int }{{150, 1}, {2, 20}} {
		var opened atomic.Int32
		var all []Instance
		var arrived sync.WaitGroup
		for i := range x.instances {
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				arrived.Done()
				arrived.Wait() // so all of a round are in flight at the same time
			}))
			server.Config.ConnState = func(_ net.Conn, s http.ConnState) {
				if s == http.StateNew {
					opened.Add(1)
				}
			}
			server.Start()
			defer server.Close()
			all = append(all, Instance{ID: fmt.Sprint(i), Addr: server.Listener.Addr().String()})
		}
		s := serviceOf("", all...)
		s.c = &Client{engine: &session.Engine{Clock: session.NewClock(neverSuspended)}}
		c := http.Client{Transport: s.RoundTripper()}
		defer c.CloseIdleConnections()
		for range 3 {
			for range x.instances {
				arrived.Add(x.together)
				var answered sync.WaitGroup
				for range x.together {
					answered.Go(func() {
						r, err := c.Get("http://mail/")
						if err != nil {
							t.Error(err)
							return
						}
						r.Body.Close()
					})
				}
				answered.Wait()
			}
		}
		if n := int(opened.Load()); n > x.instances*x.together {
			t.Errorf("%d connections to %d instances, for %d requests at a time", n, x.instances, x.together)
		}
	}
}

// Programs that trace their requests replace http.DefaultTransport.
func TestRoundTripperBesideTracing(t *testing.T) {
	prev := http.DefaultTransport
	defer func() { http.DefaultTransport = prev }()
	http.DefaultTransport = unplugged{map[string]int{}}
	s := serviceOf("")
	s.c = &Client{engine: &session.Engine{Clock: session.NewClock(neverSuspended)}}
	c := http.Client{Transport: s.RoundTripper()}
	if _, err := c.Get("http://mail/"); !errors.Is(err, ErrNoInstance) {
		t.Error(err)
	}
}

// bodiless is a stub Base whose responses have no body.
type bodiless struct{}

func (bodiless) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusNoContent}, nil
}

// A response without a body, as from a stub Base, is treated as http.Client treats it.
func TestRoundTripperWithoutBody(t *testing.T) {
	s := serviceOf("", Instance{ID: "a", Addr: "a:1", Weight: 1})
	s.c = &Client{engine: &session.Engine{Clock: session.NewClock(neverSuspended)}}
	c := http.Client{Transport: s.RoundTripper(TransportOptions{Base: bodiless{}})}
	r, err := c.Get("http://mail/")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if b, err := io.ReadAll(r.Body); err != nil || len(b) != 0 {
		t.Errorf("%q, %v", b, err)
	}
}

// neverSuspended is a machine that never sleeps.
func neverSuspended() time.Duration { return 0 }
