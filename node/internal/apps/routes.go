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

// nodeOnly are the routes of the control socket that concern the whole node or cluster.
var nodeOnly = []string{"/v1/events", "/v1/journal", "/v1/report", "/v1/members", "/v1/snapshot", "/v1/snapshots", "/v1/restore", "/v1/apps", "/v1/pairing", "/v1/secret", "/metrics"}

// routes returns the routes of the control socket, restricted to the application. remote says that the
// callers connect over a network.
func (s *app) routes(remote bool) http.Handler {
	n := s.n
	client := func() *recipes.Client { return s.callers }
	a := n.API(api.AtMost(api.MaxStreams))
	a.Client, a.Members = client, nil
	holds := n.Holds()
	holds.Client = client
	holds.API = a
	holds.Remote = remote
	if remote {
		holds.Caller = n.Audit.RemoteCaller
	}
	recipes := http.NewServeMux()
	a.Route(recipes)
	a.RouteWrites(recipes)
	a.RouteKeys(recipes)
	a.RouteOperations(recipes)
	holds.Route(recipes)
	files.Routes{Keeper: s.files, Holds: holds, Streams: api.AtMost(api.MaxStreams)}.Route(recipes)

	mux := http.NewServeMux()
	mux.Handle("/", api.WithRouteHints(recipes))
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		web.Answer(w, http.StatusOK, n.status(s.sockets.Etcd, s.ownProblems()))
	})
	mux.Handle("GET "+api.AddressPath, api.Address(n.Address))
	mux.HandleFunc("GET /livez", probe(n.Healthy, "the node is unhealthy"))
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("settled") == "true" {
			probe(n.Settled, "the node has not reached its final role in the cluster yet")(w, r)
			return
		}
		probe(s.ready, "the node cannot reach a quorum, or the application waits for its data")(w, r)
	})
	for _, path := range nodeOnly {
		mux.HandleFunc(path, s.refuseNodeOnly)
		mux.HandleFunc(path+"/", s.refuseNodeOnly)
	}
	return n.Audit.Recorded(s.Name, api.Exact(mux))
}

func (s *app) refuseNodeOnly(w http.ResponseWriter, r *http.Request) {
	p := problem.Problem{Code: "app-only", What: "application " + s.Name + " may not use " + r.URL.Path, Why: "it concerns the whole node or cluster", Do: "use the node's own socket"}
	if r.URL.Path == "/v1/events" {
		http.Error(w, p.What+": "+p.Do, http.StatusForbidden) // peer events prints this text
		return
	}
	web.Answer(w, http.StatusForbidden, p)
}

// probe answers whether check passes. It hides check's error, which may name other machines.
func probe(check func(context.Context) error, failed string) http.HandlerFunc {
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

// serveHealth answers /health as etcd does.
func (s *app) serveHealth(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), api.ReadyTimeout)
	defer cancel()
	check := s.ready
	if r.URL.Query().Get("serializable") == "true" {
		check = s.n.Healthy
	}
	if check(ctx) != nil {
		web.AnswerLine(w, http.StatusServiceUnavailable, map[string]string{"health": "false", "reason": "RAFT NO LEADER"})
		return
	}
	web.AnswerLine(w, http.StatusOK, map[string]string{"health": "true", "reason": ""})
}
