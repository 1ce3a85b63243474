package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/internal/wait"
)

// A Capacity limits how many streams are open at a time, so that they leave connections for short requests.
type Capacity chan struct{}

// NewCapacity returns a Capacity of n streams.
func NewCapacity(n int) Capacity { return make(Capacity, n) }

// Serve calls serve if a permit is free. Otherwise it returns the error with which to refuse the request.
func (s Capacity) Serve(serve func()) error {
	select {
	case s <- struct{}{}:
		defer func() { <-s }()
		serve()
		return nil
	default:
		return &problem.Error{Problem: problem.Problem{
			Code: "streams",
			What: "too many streams",
			Why:  fmt.Sprintf("%d streams are open already, which is the limit", cap(s)),
			Do:   "close some of them, or poll without Accept: text/event-stream",
		}}
	}
}

// A Stream writes server-sent events. mu guards the response writer, which is shared with the
// stream's own goroutines.
type Stream struct {
	mu sync.Mutex
	w  http.ResponseWriter
	rc *http.ResponseController

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// NewStream starts the response. The caller must call Close. After an error it must not write to w.
func NewStream(w http.ResponseWriter, r *http.Request) (*Stream, error) {
	if !canFlush(w) {
		writeErrorStatus(w, http.StatusNotImplemented, errNoFlush)
		return nil, errNoFlush
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx would buffer the events
	w.Header().Set("X-Content-Type-Options", "nosniff")
	s := &Stream{w: w, rc: http.NewResponseController(w)}
	// The server's timeouts would end the stream as soon as it is idle.
	for _, set := range []func(time.Time) error{s.rc.SetReadDeadline, s.rc.SetWriteDeadline} {
		if err := set(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return nil, err
		}
	}
	if err := s.rc.Flush(); err != nil {
		return nil, err
	}
	s.ctx, s.cancel = context.WithCancel(r.Context())
	s.run(s.keepAlive)
	return s, nil
}

// Close stops the stream's goroutines and waits for them.
func (s *Stream) Close() {
	s.cancel()
	s.running.Wait()
}

// run calls f in a goroutine, with a context that Close cancels.
func (s *Stream) run(f func(context.Context)) { s.running.Go(func() { f(s.ctx) }) }

// Event writes an event with v as JSON. id is the ID after which a client can resume, and kind is
// the event's type. Each is left out if it is empty.
func (s *Stream) Event(id, kind string, v any) error {
	data, err := values.MarshalLine(v)
	if err != nil {
		return err
	}
	head := ""
	if id != "" {
		head += "id: " + id + "\n"
	}
	if kind != "" {
		head += "event: " + kind + "\n"
	}
	return s.write(head + "data: " + string(data) + "\n\n")
}

func (s *Stream) write(text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := s.w.Write([]byte(text)); err != nil {
		return err
	}
	return s.rc.Flush()
}

// keepAlive writes a comment as often as a hold writes a line. So a client can use one read timeout for both, and the node
// notices a reader that went away without closing the connection.
func (s *Stream) keepAlive(ctx context.Context) {
	for wait.Sleep(ctx, lineInterval) && s.write(":\n\n") == nil {
	}
}
