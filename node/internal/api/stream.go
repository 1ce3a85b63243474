package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

const heartbeat = 15 * time.Second

// Slots limit how many streams are open at a time. Streams last long, and must leave room for short
// requests, such as those for the status.
type Slots chan struct{}

// AtMost returns Slots for n streams.
func AtMost(n int) Slots { return make(Slots, n) }

// Serve calls serve if a slot is free. Otherwise it returns the error with which to refuse the request.
func (s Slots) Serve(serve func()) error {
	select {
	case s <- struct{}{}:
		defer func() { <-s }()
		serve()
		return nil
	default:
		return &problem.Error{Problem: problem.Problem{Code: "streams", What: "there is no room for another stream",
			Why: fmt.Sprintf("%d streams are open already, which is the limit", cap(s)), Do: "end some of them, or poll without Accept: text/event-stream"}}
	}
}

// A Stream writes server-sent events. mu guards the response writer, which is shared with the
// goroutine that keeps the stream alive.
type Stream struct {
	mu   sync.Mutex
	w    http.ResponseWriter
	rc   *http.ResponseController
	stop func()
}

// NewStream begins the answer. The caller must call Close.
func NewStream(w http.ResponseWriter, r *http.Request) (*Stream, error) {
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
	s.keepAlive(r.Context())
	return s, nil
}

// Close stops the keep-alive goroutine, and waits until it has ended.
func (s *Stream) Close() { s.stop() }

// Event writes an event with v as JSON. id is the ID after which a client can resume, and kind is
// the event's type. Each is left out if it is empty.
func (s *Stream) Event(id, kind string, v any) error {
	data, err := line(v)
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

// line encodes v as one line. It does not escape HTML, since an event is not part of a page.
func line(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

func (s *Stream) write(text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := s.w.Write([]byte(text)); err != nil {
		return err
	}
	return s.rc.Flush()
}

// keepAlive writes a comment at intervals, to notice a reader that went away without closing the
// connection.
func (s *Stream) keepAlive(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	s.stop = func() { cancel(); <-done }
	go func() {
		defer close(done)
		t := time.NewTicker(heartbeat)
		defer t.Stop()
		for {
			select {
			case <-t.C:
				if s.write(":\n\n") != nil {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}()
}
