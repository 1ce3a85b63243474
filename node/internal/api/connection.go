package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// net/http cancels a request as soon as the client half-closes the connection. But socat and nc do that at the end of
// their input, and still wait for the response.

const halfClosePollInterval = 100 * time.Millisecond

type (
	socketKey      struct{}
	originalCtxKey struct{}
)

type socket struct {
	conn   *net.UnixConn
	server context.Context
}

// WithSocket records that requests arrive on c. ctx is cancelled when the server stops.
func WithSocket(ctx context.Context, c *net.UnixConn) context.Context {
	return context.WithValue(ctx, socketKey{}, socket{c, ctx})
}

// allowHalfClose returns a context for r that survives a half-close. On a Unix socket it lasts until the full close.
// TCP cannot detect that, so there a request gets requestTimeout, and a stream is cancelled.
func allowHalfClose(r *http.Request) (_ context.Context, done func()) {
	original := r.Context()
	s, unix := original.Value(socketKey{}).(socket)
	_, hasDeadline := original.Deadline() // by a middleware
	wrapped := original.Value(originalCtxKey{}) != nil
	fromHTTP1Server := r.ProtoMajor == 1 && original.Value(http.ServerContextKey) != nil
	tcpStream := !unix && (wantsStream(r) || strings.HasSuffix(r.URL.Path, "/events"))
	if hasDeadline || wrapped || !fromHTTP1Server || tcpStream {
		return original, func() {}
	}
	ctx, cancel := context.WithCancel(context.WithValue(context.WithoutCancel(original), originalCtxKey{}, original))
	finished := make(chan struct{})
	stop := context.AfterFunc(original, func() {
		defer close(finished)
		defer cancel()
		if !unix {
			wait.Sleep(ctx, requestTimeout)
			return
		}
		defer context.AfterFunc(s.server, cancel)()
		for s.isPeerOpen() && wait.Sleep(ctx, halfClosePollInterval) {
		}
	})
	return ctx, func() {
		cancel()
		if !stop() {
			<-finished
		}
	}
}

// isPeerOpen uses an empty write, which sends nothing but fails if the other end is closed.
func (s socket) isPeerOpen() bool {
	_, err := s.conn.Write(nil)
	return err == nil
}

// cancelOnHalfClose undoes allowHalfClose. A half-close must release a hold, since that is how a proxy passes on the
// death of a caller.
func cancelOnHalfClose(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if original, ok := r.Context().Value(originalCtxKey{}).(context.Context); ok {
			r = r.WithContext(original)
		}
		serve(w, r)
		if errors.Is(r.Context().Err(), context.Canceled) && w.Header().Get("Content-Type") == "" { // else the response would be an empty 200
			writeError(w, requestError("nothing is held, since the connection was closed for sending", "a hold lasts while both directions are open",
				"keep the input of socat or nc open, or use curl -N"))
		}
	}
}

// An eventSourceWriter turns a 503 into a 200 with the problem in a comment. An EventSource reconnects after a 200, and
// fails permanently on any other status.
type eventSourceWriter struct {
	http.ResponseWriter
	refused bool
}

// isEventSource recognizes an EventSource by the headers that its standard requires.
func isEventSource(r *http.Request) bool {
	uncachedOrResumed := r.Header.Get("Cache-Control") == "no-cache" || r.Header.Get("Last-Event-ID") != ""
	return r.Method == http.MethodGet && r.Header.Get("Accept") == "text/event-stream" && uncachedOrResumed
}

func (w *eventSourceWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *eventSourceWriter) WriteHeader(code int) {
	w.refused = code == http.StatusServiceUnavailable
	if !w.refused {
		w.ResponseWriter.WriteHeader(code)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.ResponseWriter.WriteHeader(http.StatusOK)
}

func (w *eventSourceWriter) Write(b []byte) (int, error) {
	if !w.refused {
		return w.ResponseWriter.Write(b)
	}
	var why bytes.Buffer
	if json.Compact(&why, b) != nil {
		why.Write(bytes.Join(bytes.Fields(b), []byte(" ")))
	}
	_, err := w.ResponseWriter.Write([]byte(": " + why.String() + "\nretry: 1000\n\n"))
	return len(b), err
}
