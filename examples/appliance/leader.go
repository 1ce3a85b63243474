package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// leaderPort is where acme's machines call each other, with mutual TLS.
const leaderPort = "8443"

// lead campaigns until ctx is done. The leader registers as the only instance of the service "leader".
func lead(ctx context.Context, n *node.Node) error {
	return n.Election("leader").Run(ctx, "", func(ctx context.Context, _ *recipes.Leadership) error {
		r, err := n.Register(ctx, recipes.Instance{Service: "leader", ID: "leader", Addr: leaderPort})
		if err != nil {
			return err
		}
		<-ctx.Done()
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = r.Close(closing) // without quorum, the registration expires
		return nil
	})
}

// newLeaderClient returns a client that sends requests for https://leader/ to the leader.
func newLeaderClient(n *node.Node) *http.Client {
	transport := n.Service("leader").RoundTripper(recipes.TransportOptions{TLS: n.ClientTLS()})
	return &http.Client{Transport: transport, Timeout: 5 * time.Second}
}

// callLeader stands in for the product's own calls.
func callLeader(ctx context.Context, client *http.Client) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://leader/", nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// showLeader serves the leader's response on acme's web page.
func showLeader(client *http.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		greeting, err := callLeader(r.Context(), client)
		if err != nil {
			http.Error(w, "call the leader: "+err.Error(), http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Write(greeting)
	}
}

// drainTimeout is how long the calls in progress may continue after the node has dropped a secret.
const drainTimeout = 3 * time.Second

// serveCalls serves the other machines of the cluster, and nobody else, until ctx is done. When the node drops a
// secret, it drains the incoming connections and closes the idle outgoing ones, since a machine may just have been shut out.
func serveCalls(ctx context.Context, n *node.Node, client *http.Client) error {
	greet := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello from", n.Status().Name) })
	server := &http.Server{Addr: ":" + leaderPort, Handler: greet, TLSConfig: n.ServerTLS(), ReadHeaderTimeout: 10 * time.Second}
	drain := trackConnections(server)

	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer server.Close()
		for e := range n.Events(ctx) {
			if e.Type == "secret_dropped" || e.Type == "reset" { // reset: events were missed
				client.CloseIdleConnections()
				drain(ctx)
			}
		}
	})
	if err := server.ListenAndServeTLS("", ""); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return n.Err()
}

// trackConnections returns a function that closes the server's present connections: idle HTTP/1 ones at once, and the
// others after their response, or else after drainTimeout.
func trackConnections(server *http.Server) (drain func(context.Context)) {
	var open sync.Map // of net.Conn
	server.ConnState = func(c net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			open.Store(c, nil)
		case http.StateClosed:
			open.Delete(c)
		}
	}
	return func(ctx context.Context) {
		var old []net.Conn
		for c := range open.Range {
			old = append(old, c.(net.Conn))
		}
		server.SetKeepAlivesEnabled(false)
		defer server.SetKeepAlivesEnabled(true)
		select {
		case <-ctx.Done():
		case <-time.After(drainTimeout):
		}
		for _, c := range old {
			c.Close()
		}
	}
}
