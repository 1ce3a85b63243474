package api

import (
	"bytes"
	"context"
	"iter"
	"net/http"
	"strings"
	"sync"

	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// wantsStream reports whether the caller asked for server-sent events, as a browser's
// EventSource does.
func wantsStream(r *http.Request) bool {
	return strings.Contains(strings.Join(r.Header.Values("Accept"), ","), "text/event-stream")
}

// serveStream sends an event for each value from the iterator states. Each event has the complete
// state. So a client that reconnects needs no position to resume from.
func serveStream[T any](a API, w http.ResponseWriter, r *http.Request, states func(context.Context, *recipes.Client) iter.Seq2[T, error], form func(T) any) {
	c := a.Client()
	if c == nil {
		refuse(w, errStarting)
		return
	}
	err := a.Streams.Serve(func() {
		s, err := NewStream(w, r)
		if err != nil {
			return
		}
		defer s.Close()
		told := &stateStream{s: s, again: func() {}}
		s.onMajority(c, told.majority)
		for again := true; again && r.Context().Err() == nil; {
			ctx, cancel := told.begin(r.Context())
			for state, err := range states(ctx, c) {
				if err != nil || told.state(form(state)) != nil {
					break // the caller or the node has gone, or the majority is back
				}
			}
			again = ctx.Err() != nil
			cancel()
		}
	})
	if err != nil {
		refuse(w, err)
	}
}

// A stateStream sends each state once. While the node cannot confirm a majority, the state is marked
// as stale. The mark stays until the states are read anew, since the last one may be old by then.
type stateStream struct {
	s *Stream

	mu         sync.Mutex
	last, sent []byte // the last state, and how it was sent
	lost       bool   // no majority is confirmed now
	stale      bool   // the majority was unconfirmed at some time since begin
	again      context.CancelFunc
}

// begin returns the context of one reading of the states. It ends when the majority is back.
func (t *stateStream) begin(ctx context.Context) (context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, t.again = context.WithCancel(ctx)
	t.stale = t.lost
	return ctx, t.again
}

func (t *stateStream) majority(lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lost = lost
	if !lost {
		t.again()
		return
	}
	t.stale = true
	t.send()
}

func (t *stateStream) state(v any) error {
	now, err := values.Line(v)
	if err != nil {
		return nil // a later state may be readable
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = now
	return t.send()
}

// send is called with mu held.
func (t *stateStream) send() error {
	now := t.last
	if t.stale && now != nil {
		now = markStale(now)
	}
	if bytes.Equal(now, t.sent) {
		return nil
	}
	t.sent = now
	return t.s.write("data: " + string(now) + "\n\n")
}
