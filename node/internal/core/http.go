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
func (c *Core) API(streams api.Capacity) api.API {
	return api.API{
		ID:      c.ID,
		Name:    c.cfg.Name,
		Others:  c.peerNames,
		Streams: streams,
		Done:    c.Done(),
		Client:  c.Recipes,
		Members: func(ctx context.Context, refresh bool) any {
			if refresh {
				c.Refresh(ctx)
			}
			return c.parts.FormatMembers(c.Status().Members)
		},
	}
}

// Recipes returns the node's recipe client, or nil while the node is starting.
func (c *Core) Recipes() *recipes.Client {
	if c.Starting() { // Start sets Clients.Own before it changes the phase
		return nil
	}
	return c.Clients.Own
}

// peerNames returns the names of all other nodes that are known, by their IDs.
func (c *Core) peerNames() map[string]string {
	names := map[string]string{}
	for _, m := range c.Status().Members {
		if !m.Self {
			names[m.ID] = m.Name
		}
	}
	return names
}

// Holds returns the handlers through which HTTP callers hold locks and other recipes.
func (c *Core) Holds() *api.Holds {
	return &api.Holds{Capacity: api.NewCapacity(maxHolds), Caller: c.Audit.Caller, API: c.API(nil), Client: func() *recipes.Client {
		if c.Starting() { // Start sets Clients.callers before it changes the phase
			return nil
		}
		return c.Clients.callers
	}}
}
