package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/quorate/quorate/internal/kinds"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/files"
)

// controlRoutes returns the routes of the control socket:
//
//	GET /v1/status            Status as JSON
//	GET /v1/events            server-sent events; Last-Event-ID or ?after=ID
//	                          resumes, ?follow=false ends after the backlog
//	GET /livez                200 while Node.Healthy returns nil
//	GET /readyz               200 if a linearizable read succeeds within 2 s;
//	                          ?settled=true: if Node.Settled returns nil by then
//	GET /v1/elections, …      see package api
//	POST /v1/locks/NAME, …    see api.Holds
//	POST /v1/events           what a client on the etcd socket holds; see reports.go
//	POST /v1/members/…        see control_members.go
//
// The functions that controlRoutes calls add more routes.
func (n *Node) controlRoutes() http.Handler {
	mux := http.NewServeMux()
	n.routeReads(mux, kinds.All())
	n.routePage(mux, kinds.All())
	n.api(nil).RouteWrites(mux)
	n.routeOwn(mux)
	mux.HandleFunc("POST "+reportsPath, n.serveReport)
	mux.HandleFunc("POST /v1/members/remove", n.serveMembers(func(ctx context.Context, r memberRequest) error { return n.Remove(ctx, r.Name) }))
	mux.HandleFunc("POST /v1/members/give-up-data", n.serveMembers(func(ctx context.Context, _ memberRequest) error { return n.GiveUpData(ctx) }))
	mux.HandleFunc("POST /v1/members/leave", n.serveMembers(func(ctx context.Context, r memberRequest) error { return n.Leave(ctx, LeaveOptions{Force: r.Force}) }))
	mux.HandleFunc("POST /v1/members/pause", n.serveMembers(func(ctx context.Context, r memberRequest) error { return n.Pause(ctx, r.For) }))
	mux.HandleFunc("POST /v1/members/join", n.serveMembers(func(ctx context.Context, _ memberRequest) error { return n.Join(ctx) }))
	mux.HandleFunc("POST "+takeOverPath, n.serveTakeOver)
	n.routeSnapshots(mux)
	n.routeRestore(mux)
	n.routeApps(mux)
	n.routePairing(mux)
	n.routeSecret(mux)
	return api.Exact(mux)
}

// routeOwn adds the routes through which callers use the recipes. Of these routes, [Node.Handler] offers
// only those for holds.
func (n *Node) routeOwn(mux api.Mux) {
	n.api(api.AtMost(maxStreams)).RouteKeys(mux)
	n.api(nil).RouteRemovals(mux)
	holds := n.holds()
	holds.Route(mux)
	files.Routes{Keeper: n.files.Keeper, Holds: holds, Streams: api.AtMost(maxStreams)}.Route(mux)
}

func (n *Node) serveStatus(w http.ResponseWriter, r *http.Request) {
	n.askAnew(r.Context())
	web.Answer(w, http.StatusOK, n.Status())
}

func (n *Node) serveEvents(w http.ResponseWriter, r *http.Request) {
	opts := EventOptions{After: r.Header.Get("Last-Event-ID"), Backlog: r.URL.Query().Get("follow") == "false"}
	if after := r.URL.Query().Get("after"); after != "" {
		opts.After = after
	}
	s, err := api.NewStream(w, r)
	if err != nil {
		return
	}
	defer s.Close()
	for e, err := range n.events.stream(r.Context(), opts) {
		if err != nil || s.Event(e.ID, e.Type, e) != nil {
			return
		}
	}
}

func (n *Node) serveLive(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
	defer cancel()
	if n.phase.Load() == Starting {
		fmt.Fprintln(w, "ok: starting")
		return
	}
	if err := n.Healthy(ctx); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

func (n *Node) serveReady(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
	defer cancel()
	ready := n.Ready
	if r.URL.Query().Get("settled") == "true" {
		ready = n.Settled
	}
	if err := ready(ctx); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}
