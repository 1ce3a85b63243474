package raftport

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	etcdembed "go.etcd.io/etcd/server/v3/embed"

	"github.com/quorate/quorate/internal/listen"
)

// noMemoryListener fails its first Accept for lack of memory.
type noMemoryListener struct {
	net.Listener
	failed atomic.Bool
}

func (l *noMemoryListener) Accept() (net.Conn, error) {
	if l.failed.CompareAndSwap(false, true) {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: os.NewSyscallError("accept4", syscall.ENOMEM)}
	}
	return l.Listener.Accept()
}

// A failed accept loses one connection, but neither the next one nor the member.
func TestRaftPortSurvivesAcceptError(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	p := &Port{log: log, srv: &http.Server{}, Failed: make(chan error, 1)}
	p.listeners = []net.Listener{&raftListener{Listener: &noMemoryListener{Listener: inner}, log: log, permits: listen.Capacity{Total: 9, PerHost: 9}}}
	p.Serve(http.NotFoundHandler())
	defer p.Close()
	done := make(chan error, 1)
	go func() {
		c, err := net.Dial("tcp", inner.Addr().String())
		if err == nil {
			defer c.Close()
			io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
			_, err = io.ReadAll(c)
		}
		done <- err
	}()
	select {
	case err := <-p.Failed:
		t.Error("the port failed:", err)
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	}
}

// Founders request each other's member lists while all are starting, so those requests must not block. Raft messages
// wait for the start.
func TestFoundersDoNotWait(t *testing.T) {
	p := foundingPort(t)
	defer p.Close()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	baseURL := "http://" + p.listeners[0].Addr().String()
	r, err := client.Get(baseURL + "/members")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("before the start its member list is %s", r.Status)
	}
	response := make(chan string)
	go func() {
		defer close(response)
		r, err := client.Post(baseURL+"/raft", "", strings.NewReader("a vote"))
		if err != nil {
			t.Error(err)
			return
		}
		defer r.Body.Close()
		b, _ := io.ReadAll(r.Body)
		response <- string(b)
	}()
	p.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(w, r.Body)
		io.WriteString(w, " for the member")
	}))
	if got := <-response; got != "a vote for the member" {
		t.Errorf("got response %q", got)
	}
}

// Closing the port releases the requests that wait for a founder whose start has failed.
func TestFounderThatNeverStarts(t *testing.T) {
	p := foundingPort(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.bootstrap.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/raft", nil))
	}()
	p.Close()
	p.Close()
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("the request is still blocked")
	}
}

func foundingPort(t *testing.T) *Port {
	t.Helper()
	ec := etcdembed.NewConfig()
	ec.ListenPeerUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	p, err := Open(ec, slog.New(slog.DiscardHandler), 0, true)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Unauthenticated callers get only so many permits. A caller frees its permit once it has authenticated.
func TestRaftListener(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &raftListener{Listener: inner, log: slog.New(slog.DiscardHandler), permits: listen.Capacity{Total: 9, PerHost: 2}}
	accepted := make(chan net.Conn)
	go func() {
		defer close(accepted)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			accepted <- c
		}
	}()
	dial := func() net.Conn {
		c, err := net.Dial("tcp", inner.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.SetReadDeadline(time.Now().Add(30 * time.Second))
		return c
	}
	first := []net.Conn{dial(), dial()}
	in := []net.Conn{<-accepted, <-accepted}
	if _, err := io.ReadAll(dial()); err != nil { // the listener closes it
		t.Error(err)
	}
	in[0].(*raftConn).release()
	dial()
	in = append(in, <-accepted)
	in[0].Close() // its permit is free already
	if _, err := io.ReadAll(dial()); err != nil {
		t.Error(err)
	}
	in[1].Close()
	dial()
	in = append(in, <-accepted)
	for _, c := range append(in, first...) {
		c.Close()
	}
	inner.Close()
	<-accepted
}

// A process that is out of file descriptors warns once, although http.Server retries each second.
func TestRaftPortWarnsOnce(t *testing.T) {
	var b bytes.Buffer
	l := &raftListener{Listener: noFilesListener{}, log: slog.New(slog.NewTextHandler(&b, nil))}
	for range 9 {
		l.Accept()
	}
	if n := strings.Count(b.String(), "\n"); n != 1 {
		t.Errorf("got %d warnings, want 1", n)
	}
}

type noFilesListener struct{ net.Listener }

func (noFilesListener) Accept() (net.Conn, error) { return nil, syscall.EMFILE }
