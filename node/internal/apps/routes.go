package apps

import (
	"context"
	"fmt"
	"net/http"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/recipes"
)

// nodeOnlyPaths are the routes of the control socket that concern the whole node or cluster.
var nodeOnlyPaths = []string{
	"/v1/events", "/v1/journal", "/v1/report", "/v1/members", "/v1/maintenance", "/v1/snapshot", "/v1/snapshots", "/v1/restore",
	"/v1/apps", "/v1/pairing", "/v1/secret", "/metrics",
}

// routes returns the routes of the control socket, restricted to the application. remote says that the
// callers connect over a network.
func (a *app) routes(remote bool) http.Handler {
	m := a.mgr
	client := func() *recipes.Client { return a.callers }
	readAPI := m.API(api.NewCapacity(api.MaxStreams))
	readAPI.Client, readAPI.Members = client, nil
	holds := m.Holds()
	holds.Client = client
	holds.API = readAPI
	holds.Remote = remote
	if remote {
		holds.Caller = m.Audit.RemoteCaller
	}
	recipes := http.NewServeMux()
	readAPI.Route(recipes)
	readAPI.RouteWrites(recipes)
	readAPI.RouteKeys(recipes)
	readAPI.RouteOperations(recipes)
	holds.Route(recipes)
	files.Routes{Replicator: a.files, Holds: holds, Streams: api.NewCapacity(api.MaxStreams)}.Route(recipes)

	mux := http.NewServeMux()
	mux.Handle("/", api.WithRouteHints(recipes))
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		web.WriteJSON(w, http.StatusOK, m.status(a.sockets.Etcd, a.ownProblems()))
	})
	mux.Handle("GET "+api.AddressPath, api.Address(m.Address))
	mux.HandleFunc("GET /livez", probeHandler(m.Healthy, "the node is unhealthy"))
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("settled") == "true" {
			probeHandler(m.Settled, "the node has not reached its final role in the cluster yet")(w, r)
			return
		}
		probeHandler(a.ready, "the node cannot reach a quorum, or the application waits for its data")(w, r)
	})
	for _, path := range nodeOnlyPaths {
		mux.HandleFunc(path, a.refuseNodeOnly)
		mux.HandleFunc(path+"/", a.refuseNodeOnly)
	}
	return m.Audit.Middleware(a.Name, api.Normalize(mux))
}

func (a *app) refuseNodeOnly(w http.ResponseWriter, r *http.Request) {
	p := problem.Problem{
		Code: "app-only",
		What: "application " + a.Name + " may not use " + r.URL.Path,
		Why:  "it concerns the whole node or cluster",
		Do:   "use the node's own socket",
	}
	if r.URL.Path == "/v1/events" {
		http.Error(w, p.What+": "+p.Do, http.StatusForbidden) // peer events prints this text
		return
	}
	web.WriteJSON(w, http.StatusForbidden, p)
}

// probeHandler reports whether check passes. It hides the error, which may name other machines.
func probeHandler(check func(context.Context) error, failed string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), api.ReadyTimeout)
		defer cancel()
		if check(ctx) != nil {
			http.Error(w, failed, http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}

// serveHealth serves /health as etcd does.
func (a *app) serveHealth(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), api.ReadyTimeout)
	defer cancel()
	check := a.ready
	if r.URL.Query().Get("serializable") == "true" {
		check = a.mgr.Healthy
	}
	if check(ctx) != nil {
		web.WriteJSONLine(w, http.StatusServiceUnavailable, map[string]string{"health": "false", "reason": "RAFT NO LEADER"})
		return
	}
	web.WriteJSONLine(w, http.StatusOK, map[string]string{"health": "true", "reason": ""})
}
