package api

import (
	"bytes"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"strings"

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
		var last []byte
		for state, err := range states(r.Context(), c) {
			if err != nil {
				return // the caller or the node has gone
			}
			now, err := line(form(state))
			if err != nil || bytes.Equal(now, last) {
				continue
			}
			if s.Event("", "", json.RawMessage(now)) != nil {
				return
			}
			last = now
		}
	})
	if err != nil {
		refuse(w, err)
	}
}
