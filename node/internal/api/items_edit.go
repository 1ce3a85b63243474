package api

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/quorate/quorate/recipes"
)

type rawQueue = recipes.Queue[json.RawMessage]

// routeQueueOperations is the part of RouteOperations for queues.
func (a API) routeQueueOperations(mux Mux) {
	mux.HandleFunc("DELETE /v1/queues/{name}", a.serveRemoveQueue)
	mux.HandleFunc("DELETE /v1/queues/{name}/items", a.servePurgeQueue)
	mux.HandleFunc("DELETE /v1/queues/{name}/items/{id}", a.serveRemoveItem)
	mux.HandleFunc("POST /v1/queues/{name}/items/{id}/break", a.serveBreakItem)
	mux.HandleFunc("POST /v1/queues/{name}/items/{id}/cancel", a.onItem((*rawQueue).Cancel))
	mux.HandleFunc("POST /v1/queues/{name}/items/{id}/requeue", a.onItem((*rawQueue).Requeue))
	mux.HandleFunc("POST /v1/queues/{name}/items/{id}/waive", a.onItem((*rawQueue).Waive))
	mux.HandleFunc("POST /v1/queues/{name}/requeue", a.serveRequeueAll)
	mux.HandleFunc("PUT /v1/queues/{name}/pause", a.onQueue((*rawQueue).Pause))
	mux.HandleFunc("DELETE /v1/queues/{name}/pause", a.onQueue((*rawQueue).Resume))
	mux.HandleFunc("PUT /v1/queues/{name}/limits", a.serveQueueLimits)
}

// A queueEdit changes a queue, and returns the response body or nil.
type queueEdit func(context.Context, *rawQueue) (any, error)

func (a API) editQueue(w http.ResponseWriter, r *http.Request, example string, parsers map[string]func(string) error, edit queueEdit) {
	a.serveOperation(w, r, example, parsers, func(ctx context.Context, c *recipes.Client) (any, error) { return edit(ctx, queueOf(c, r)) })
}

func (a API) onQueue(do func(*rawQueue, context.Context) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a.editQueue(w, r, r.URL.EscapedPath(), nil, func(ctx context.Context, q *rawQueue) (any, error) { return nil, do(q, ctx) })
	}
}

func (a API) onItem(do func(*rawQueue, context.Context, string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a.onQueue(func(q *rawQueue, ctx context.Context) error { return do(q, ctx, r.PathValue("id")) })(w, r)
	}
}

func deadParsers(dead *bool) map[string]func(string) error {
	return map[string]func(string) error{"dead": func(v string) (err error) { *dead, err = strconv.ParseBool(v); return err }}
}

// limitParsers returns the parsers of both limits. The recipe validates the numbers.
func limitParsers(atOnce *int, perSecond *float64) map[string]func(string) error {
	return map[string]func(string) error{
		"at_once":    func(v string) (err error) { *atOnce, err = strconv.Atoi(v); return err },
		"per_second": func(v string) (err error) { *perSecond, err = strconv.ParseFloat(v, 64); return err },
	}
}

func (a API) serveRemoveQueue(w http.ResponseWriter, r *http.Request) {
	a.editQueue(w, r, r.URL.EscapedPath(), nil, func(ctx context.Context, q *rawQueue) (any, error) {
		return map[string]string{"name": r.PathValue("name")}, q.Delete(ctx)
	})
}

// servePurgeQueue removes all unclaimed items, all dead letters, or all outcomes.
func (a API) servePurgeQueue(w http.ResponseWriter, r *http.Request) {
	var dead, outcomes bool
	parsers := deadParsers(&dead)
	parsers["outcomes"] = func(v string) (err error) { outcomes, err = strconv.ParseBool(v); return err }
	a.editQueue(w, r, "?dead=true for the dead letters, or ?outcomes=true for the outcomes", parsers, func(ctx context.Context, q *rawQueue) (any, error) {
		remove := q.Purge
		switch {
		case dead && outcomes:
			return nil, requestError("both ?dead and ?outcomes are given", "a request removes one kind of jobs", "send two requests")
		case dead:
			remove = q.DropAll
		case outcomes:
			remove = q.PurgeOutcomes
		}
		n, err := remove(ctx)
		return map[string]int{"removed": n}, err
	})
}

func (a API) serveRemoveItem(w http.ResponseWriter, r *http.Request) {
	var dead bool
	a.editQueue(w, r, "?dead=true", deadParsers(&dead), func(ctx context.Context, q *rawQueue) (any, error) {
		if dead {
			return nil, q.Drop(ctx, r.PathValue("id"))
		}
		return nil, q.Remove(ctx, r.PathValue("id"))
	})
}

func (a API) serveRequeueAll(w http.ResponseWriter, r *http.Request) {
	a.editQueue(w, r, r.URL.EscapedPath(), nil, func(ctx context.Context, q *rawQueue) (any, error) {
		n, err := q.RequeueAll(ctx)
		return map[string]int{"requeued": n}, err
	})
}

func (a API) serveBreakItem(w http.ResponseWriter, r *http.Request) {
	var fence int64
	a.editQueue(w, r, "?fence=4711", fenceParsers(&fence), func(ctx context.Context, q *rawQueue) (any, error) {
		if fence <= 0 {
			return nil, requestError("?fence= is missing, or not above 0",
				"it says which delivery of the item is meant", "take it from the field working of GET /v1/queues/NAME")
		}
		return nil, q.Break(ctx, r.PathValue("id"), fence)
	})
}

// serveQueueLimits replaces both limits.
func (a API) serveQueueLimits(w http.ResponseWriter, r *http.Request) {
	var l recipes.QueueLimits
	a.editQueue(w, r, "?at_once=10&per_second=2.5", limitParsers(&l.AtOnce, &l.PerSecond), func(ctx context.Context, q *rawQueue) (any, error) {
		return nil, q.SetLimits(ctx, l)
	})
}
