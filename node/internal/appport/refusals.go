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

// refusals tells callers why they may not connect, in gRPC or in JSON. It uses a separate HTTP server,
// which can only refuse.
type refusals struct {
	queue   *queue
	server  *http.Server
	permits listen.Capacity
}

// A refusedConn is the connection of a refused caller. It stays open for a few seconds, to tell the caller why.
type refusedConn struct {
	net.Conn
	why   problem.Problem
	leave func()
}

func (c *refusedConn) Close() error {
	c.leave()
	return c.Conn.Close()
}

type whyKey struct{}

func newRefusals(addr net.Addr, work *sync.WaitGroup) *refusals {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	r := &refusals{queue: newQueue(addr), permits: listen.Capacity{Total: 32, PerHost: 32}, server: &http.Server{
		Handler: http.HandlerFunc(refuse), Protocols: &protocols, ErrorLog: log.New(io.Discard, "", 0),
		MaxHeaderBytes: 16 << 10, ReadTimeout: arriveWithin, IdleTimeout: time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, whyKey{}, c.(*refusedConn).why)
		},
	}}
	work.Go(func() { r.server.Serve(r.queue) })
	return r
}

func (r *refusals) tell(c net.Conn, app string, why error) {
	leave, ok := r.permits.Take(c)
	if !ok {
		c.Close()
		return
	}
	r.queue.hand(&refusedConn{c, problem.Problem{Code: "app-group", What: "this user may not use the port of application " + app, Why: why.Error(),
		Do: "add the user to that group with usermod -aG, or change group in apps of the node's configuration"}, leave})
}

func (r *refusals) close() {
	r.queue.Close()
	r.server.Close()
}

func refuse(w http.ResponseWriter, r *http.Request) {
	p := r.Context().Value(whyKey{}).(problem.Problem)
	text := p.What + ": " + p.Why + "; " + p.Do
	w.Header().Set("Connection", "close") // so that the caller is checked again on its next connection
	switch {
	case strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"):
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", strconv.Itoa(int(codes.PermissionDenied)))
		w.Header().Set("Grpc-Message", url.PathEscape(text))
	case strings.HasPrefix(r.URL.Path, "/v3/"): // in the error format of etcd's HTTP gateway
		web.AnswerLine(w, http.StatusForbidden, map[string]any{"code": int(codes.PermissionDenied), "message": text})
	default:
		web.Answer(w, http.StatusForbidden, p)
	}
}
