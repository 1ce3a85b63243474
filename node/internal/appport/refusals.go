package appport

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
)

var errTooMany = fmt.Errorf("the port has %d connections already", maxConns)

// A refusalServer is a separate HTTP server that only tells callers why they may not connect, in gRPC or JSON.
type refusalServer struct {
	listener *listen.Handoff
	server   *http.Server
	permits  listen.Capacity
}

// A refusedConn is the connection of a refused caller. It stays open for a few seconds, to tell the caller why.
type refusedConn struct {
	net.Conn
	why     problem.Problem
	release func()
}

func (c *refusedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

type problemKey struct{}

func newRefusalServer(addr net.Addr, work *sync.WaitGroup) *refusalServer {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	r := &refusalServer{
		listener: listen.NewHandoff(context.Background(), addr),
		permits:  listen.Capacity{Total: 32, PerHost: 32},
	}
	r.server = &http.Server{
		Handler: http.HandlerFunc(serveRefusal), Protocols: &protocols, ErrorLog: log.New(io.Discard, "", 0),
		MaxHeaderBytes: 16 << 10, ReadTimeout: handshakeTimeout, IdleTimeout: time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, problemKey{}, c.(*refusedConn).why)
		},
	}
	work.Go(func() { r.server.Serve(r.listener) })
	return r
}

func (r *refusalServer) reject(c net.Conn, app string, why error) {
	release, ok := r.permits.Take(c)
	if !ok {
		c.Close()
		return
	}
	deliverOrClose(r.listener, &refusedConn{c, problem.Problem{
		Code: "app-group",
		What: "this user may not use the port of application " + app,
		Why:  why.Error(),
		Do:   `add the user to that group with usermod -aG, or change "group" in "apps" of the node's configuration`,
	}, release})
}

func (r *refusalServer) close() {
	r.listener.Close()
	r.server.Close()
}

func serveRefusal(w http.ResponseWriter, r *http.Request) {
	p := r.Context().Value(problemKey{}).(problem.Problem)
	text := p.What + ": " + p.Why + "; " + p.Do
	w.Header().Set("Connection", "close") // so that the caller is checked again on its next connection
	switch {
	case strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"):
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", strconv.Itoa(int(codes.PermissionDenied)))
		w.Header().Set("Grpc-Message", url.PathEscape(text))
	case strings.HasPrefix(r.URL.Path, "/v3/"): // in the error format of etcd's HTTP gateway
		web.WriteJSONLine(w, http.StatusForbidden, map[string]any{"code": int(codes.PermissionDenied), "message": text})
	default:
		web.WriteJSON(w, http.StatusForbidden, p)
	}
}
