package core

import (
	"context"
	"net/http"
	"sync"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/recipes"
)

// maxHolds is counted apart from api.MaxStreams, although holds stay open too.
const maxHolds = 512

// onFirstRequest builds a handler when it is first needed. Building the routes would take a twentieth of
// a node's start, and many programs never use the socket.
func onFirstRequest(build func() http.Handler) http.Handler {
	handler := sync.OnceValue(build)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler().ServeHTTP(w, r) })
}

// API returns the HTTP API of this node.
func (n *Core) API(streams api.Capacity) api.API {
	return api.API{ID: n.ID, Name: n.cfg.Name, Others: n.others, Streams: streams, Ended: n.Done(), Client: n.Started, Members: func(ctx context.Context, refresh bool) any {
		if refresh {
			n.Refresh(ctx)
		}
		return n.parts.Show(n.Status().Members)
	}}
}

// Started returns the node's client; nil while the node is still starting.
func (n *Core) Started() *recipes.Client {
	if n.Starting() { // Start sets n.Clients.Own before it changes the phase
		return nil
	}
	return n.Clients.Own
}

// others returns the names of all other nodes that are known, by their IDs.
func (n *Core) others() map[string]string {
	names := map[string]string{}
	for _, m := range n.Status().Members {
		if !m.Self {
			names[m.ID] = m.Name
		}
	}
	return names
}

// Holds returns the handlers through which HTTP callers hold locks and other recipes.
func (n *Core) Holds() *api.Holds {
	return &api.Holds{Room: api.AtMost(maxHolds), Caller: n.Audit.Caller, API: n.API(nil), Client: func() *recipes.Client {
		if n.Starting() { // Start sets n.Clients.callers before it changes the phase
			return nil
		}
		return n.Clients.callers
	}}
}
