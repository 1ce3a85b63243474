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
func serveStream[T any](a API, w http.ResponseWriter, r *http.Request, states func(context.Context, *recipes.Client) iter.Seq2[T, error], format func(T) any) {
	c := a.Client()
	if c == nil {
		writeError(w, errStarting)
		return
	}
	err := a.Streams.Serve(func() {
		s, err := NewStream(w, r)
		if err != nil {
			return
		}
		defer s.Close()
		out := &stateStream{s: s, restart: func() {}}
		s.watchQuorum(c, out.setQuorumLost)
		for again := true; again && r.Context().Err() == nil; {
			ctx, cancel := out.begin(r.Context())
			for state, err := range states(ctx, c) {
				if err != nil || out.setState(format(state)) != nil {
					break // the caller or the node has gone, or the quorum is back
				}
			}
			again = ctx.Err() != nil
			cancel()
		}
	})
	if err != nil {
		writeError(w, err)
	}
}

// A stateStream sends each state once. While the node cannot confirm a quorum, the state is marked as stale. The mark
// stays until the states are reread, since the last one may be old by then.
type stateStream struct {
	s *Stream

	mu         sync.Mutex
	last, sent []byte // the last state, and how it was sent
	lost       bool   // no quorum is confirmed now
	stale      bool   // the quorum was unconfirmed at some time since begin
	restart    context.CancelFunc
}

// begin returns the context of one iteration over the states. It is cancelled when the quorum is back.
func (ss *stateStream) begin(ctx context.Context) (context.Context, context.CancelFunc) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ctx, ss.restart = context.WithCancel(ctx)
	ss.stale = ss.lost
	return ctx, ss.restart
}

func (ss *stateStream) setQuorumLost(lost bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.lost = lost
	if !lost {
		ss.restart()
		return
	}
	ss.stale = true
	ss.sendLocked()
}

func (ss *stateStream) setState(v any) error {
	now, err := values.MarshalLine(v)
	if err != nil {
		return nil // a later state may be readable
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.last = now
	return ss.sendLocked()
}

func (ss *stateStream) sendLocked() error {
	now := ss.last
	if ss.stale && now != nil {
		now = markStale(now)
	}
	if bytes.Equal(now, ss.sent) {
		return nil
	}
	ss.sent = now
	return ss.s.write("data: " + string(now) + "\n\n")
}
