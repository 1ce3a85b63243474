package files

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

// Routes are the control socket's routes for files, in addition to the GET routes that every kind has.
// No mounted handler has them.
type Routes struct {
	Replicator *Replicator
	Holds      *api.Holds
	Streams    api.Capacity

	forwarded bool // the caller is another node, which names the origin of the put in ?by=
}

// Route adds the routes to mux.
func (rs Routes) Route(mux api.Mux) {
	rs.routeChanges(mux)
	mux.HandleFunc("DELETE /v1/files/{name}", rs.handle(rs.serveRemove))
	mux.HandleFunc("GET /v1/files/{name}/current", rs.handle(rs.serveCurrent))
	mux.HandleFunc("GET /v1/files/{name}/tar", rs.handle(rs.serveTar))
}

func (rs Routes) routeChanges(mux api.Mux) {
	mux.HandleFunc("PUT /v1/files/{name}", rs.handle(rs.changeHandler(func(r *http.Request, name, by string, t filekeys.Terms) (filekeys.Version, error) {
		return rs.Replicator.putTar(r.Context(), name, by, r.Body, t)
	})))
	rollBack := rs.handle(rs.changeHandler(func(r *http.Request, name, by string, t filekeys.Terms) (filekeys.Version, error) {
		return rs.Replicator.rollBack(r.Context(), name, by, t)
	}))
	mux.HandleFunc("POST /v1/files/{name}/rollback", rollBack)
	mux.HandleFunc("POST /v1/files/{name}/back", rollBack) // clients and nodes use this one, also those of 1.6
}

type handler func(w http.ResponseWriter, r *http.Request, name string) error

// handle validates the name, and writes an error as a problem.
func (rs Routes) handle(serve handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		if err := filekeys.CheckName(name, recipes.ErrName); err != nil {
			writeError(w, err)
			return
		}
		ctx, leave, err := rs.Replicator.enter(r.Context())
		if err != nil {
			writeError(w, err)
			return
		}
		defer leave()
		// A transfer may take any time. But a stalled client must not keep the node from closing.
		rc := http.NewResponseController(w)
		rc.SetReadDeadline(time.Time{})
		rc.SetWriteDeadline(time.Time{})
		aborted := make(chan struct{})
		until := rs.Replicator.ctx
		if r.Method == http.MethodPut { // nor from changing to another cluster
			rs.Replicator.mu.Lock()
			until = rs.Replicator.epoch.ctx
			rs.Replicator.mu.Unlock()
		}
		stop := context.AfterFunc(until, func() {
			defer close(aborted)
			rc.SetReadDeadline(time.Now())
			rc.SetWriteDeadline(time.Now().Add(time.Second))
		})
		defer func() {
			if !stop() {
				<-aborted
			}
		}()
		if err := serve(w, r.WithContext(ctx), name); err != nil {
			writeError(w, err)
		}
	}
}

func (rs Routes) changeHandler(do func(r *http.Request, name, by string, t filekeys.Terms) (filekeys.Version, error)) handler {
	return func(w http.ResponseWriter, r *http.Request, name string) error {
		t, err := rs.parseTerms(r)
		if err != nil {
			return err
		}
		by := rs.Replicator.cfg.Name
		if rs.forwarded {
			by = r.URL.Query().Get("by")
		}
		v, err := do(r, name, by, t)
		if err == nil {
			web.WriteJSON(w, http.StatusOK, v)
		}
		return err
	}
}

func badRequest(what, why, do string) error {
	return problem.Refuse(recipes.ErrOption, "request", what, why, do)
}

// parseTerms reads ?copies=, and ?guard= or ?hold=.
func (rs Routes) parseTerms(r *http.Request) (t filekeys.Terms, err error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return t, badRequest("the query cannot be read", err.Error(), "escape its values")
	}
	for key := range q { // a misspelt guard must not be ignored
		isKnown := key == "copies" || key == "guard" || key == "hold" || (key == "by" && rs.forwarded)
		if !isKnown {
			return t, badRequest("?"+strconv.Quote(key)+" is unknown", "the only parameters are copies, guard and hold", "omit it")
		}
	}
	if q.Has("copies") {
		if t.Copies, err = strconv.Atoi(q.Get("copies")); err != nil || t.Copies < 0 {
			return t, badRequest("?copies= is "+strconv.Quote(q.Get("copies")), "it is a number of machines", "use 2 or more, or omit it")
		}
	}
	var guard clientv3.Cmp
	switch {
	case q.Has("guard") && q.Has("hold"):
		return t, badRequest("?guard= is given together with ?hold=", "a change can have only one guard", "leave one of them out")
	case q.Has("guard"):
		var c etcdserverpb.Compare
		if err := protojson.Unmarshal([]byte(q.Get("guard")), &c); err != nil || len(c.Key) == 0 {
			return t, badRequest("?guard= is not a valid condition", "it must be an etcd Compare that names a key, encoded as JSON", "give one, or use ?hold=")
		}
		guard = clientv3.FromCompare(&c)
	case q.Has("hold"):
		if rs.Holds == nil { // ignoring it would let the change run unguarded
			return t, badRequest("?hold= is unknown here", "only the node that has the hold knows it", "give ?guard=")
		}
		if guard, err = rs.Holds.Guard(q.Get("hold")); err != nil {
			return t, err
		}
	default:
		return t, nil
	}
	t.Guard = &guard
	return t, nil
}

// condition is a guard that has come over HTTP.
type condition struct{ cmp clientv3.Cmp }

func (c condition) Guard() clientv3.Cmp { return c.cmp }

func (rs Routes) serveRemove(w http.ResponseWriter, r *http.Request, name string) error {
	t, err := rs.parseTerms(r)
	if err != nil {
		return err
	}
	var o recipes.PutOptions
	if t.Guard != nil {
		o.Guard = condition{*t.Guard}
	}
	ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
	defer cancel()
	if err := rs.Replicator.Recipes.Files(name).Remove(ctx, o); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// serveCurrent responds with the local version. It needs no quorum.
func (rs Routes) serveCurrent(w http.ResponseWriter, r *http.Request, name string) error {
	if !strings.Contains(strings.Join(r.Header.Values("Accept"), ","), "text/event-stream") {
		v, _ := rs.Replicator.Current(r.Context(), name)
		web.WriteJSON(w, http.StatusOK, v)
		return nil
	}
	if !rs.Replicator.storesFiles() {
		return errStorageDisabled()
	}
	return rs.Streams.Serve(func() {
		if s, err := api.NewStream(w, r); err == nil {
			defer s.Close()
			s.ReportStaleness(rs.Replicator.Recipes)
			rs.Replicator.Watch(r.Context(), name, func(v filekeys.Version) { s.Event("", "", v) })
		}
	})
}

// serveTar sends the version that this machine has, for programs that cannot read the machine's disk.
func (rs Routes) serveTar(w http.ResponseWriter, r *http.Request, name string) error {
	rep := rs.Replicator
	for try := 1; ; try++ {
		current := rep.store.Current(name)
		if current.Number == 0 || !rep.storesFiles() || !rep.store.IsComplete(name, current.Sum) {
			return problem.Refuse(errNotFound, "not-found", "this machine has no complete version of the files "+name,
				"no version was put, or this machine has not fetched it yet", "check /v1/files/"+name)
		}
		release, err := store.Hold(rep.store.Dir(name, current.Sum))
		if errors.Is(err, filekeys.ErrGone) && try < 3 {
			continue
		} else if err != nil {
			return err
		}
		defer release()
		tag := `"` + current.Sum + `"`
		w.Header().Set("ETag", tag)
		if r.Header.Get("If-None-Match") == tag {
			w.WriteHeader(http.StatusNotModified)
			return nil
		}
		w.Header().Set("Content-Type", "application/x-tar")
		if rep.store.Pack(name, current.Sum, w) != nil {
			panic(http.ErrAbortHandler) // so that the client does not take the stream for complete
		}
		return nil
	}
}

var errNotFound = errors.New("no such files")

// errorCodes maps errors to HTTP statuses and problem codes. A Remote uses the code to restore the error.
var errorCodes = []struct {
	err    error
	status int
	codes  []string
}{
	{recipes.ErrUnknownOutcome, http.StatusServiceUnavailable, []string{"unknown-outcome"}},
	{recipes.ErrName, http.StatusBadRequest, []string{"name"}},
	{recipes.ErrOption, http.StatusBadRequest, []string{"request"}},
	{recipes.ErrLost, http.StatusGone, []string{"lost"}},
	{filekeys.ErrRefused, http.StatusBadRequest, []string{"files-refused", "files-former", "files-format", "files-names", "files-gone"}},
	{filekeys.ErrNoRoom, http.StatusInsufficientStorage, []string{"files-room", "files-copies", "files-none"}},
	{rpctypes.ErrNoSpace, http.StatusInsufficientStorage, []string{"no-space"}},
	{recipes.ErrBusy, http.StatusServiceUnavailable, []string{"busy"}},
	{errNotFound, http.StatusNotFound, []string{"not-found"}},
}

func writeError(w http.ResponseWriter, err error) {
	if api.WriteRejection(w, err) {
		return
	}
	p := problem.Problem{Code: "failed", What: "the request for files has failed", Why: err.Error(), Do: "try again; peer status shows the node's state"}
	status := http.StatusServiceUnavailable
	for _, rep := range errorCodes {
		if errors.Is(err, rep.err) {
			p.Code, status = rep.codes[0], rep.status
			break
		}
	}
	if e, ok := errors.AsType[*problem.Error](err); ok {
		p = e.Problem
	}
	web.WriteJSON(w, status, p)
}
