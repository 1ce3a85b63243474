//go:build full

package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

// A drain closes an idle connection at once, lets a call finish, and at last closes the connection of one that hangs.
func TestDrain(t *testing.T) {
	arrived, finish := make(chan struct{}), make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		switch r.URL.Path {
		case "/slow":
			<-finish
		case "/hang":
			<-r.Context().Done()
		}
	}))
	drain := trackConnections(server.Config)
	server.Start()
	defer server.Close()
	post := func(path string) <-chan error {
		done := make(chan error, 1)
		go func() {
			resp, err := server.Client().Post(server.URL+path, "", nil)
			if err == nil {
				resp.Body.Close()
			}
			done <- err
		}()
		<-arrived
		return done
	}
	slow, hanging := post("/slow"), post("/hang")
	idle, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Close()
	io.WriteString(idle, "GET / HTTP/1.1\r\nHost: acme\r\n\r\n")
	<-arrived

	ctx, endPause := context.WithCancel(t.Context())
	defer endPause()
	go drain(ctx)
	io.ReadAll(idle) // until the server closes it
	close(finish)
	if err := <-slow; err != nil {
		t.Errorf("a call in progress has failed: %v", err)
	}
	endPause()
	if err := <-hanging; err == nil {
		t.Error("a call has outlived the drain")
	}
}
