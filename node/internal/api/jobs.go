package api

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// serveJob responds with the state of one item. With ?wait= it first waits that long for the item to finish.
func (a API) serveJob(w http.ResponseWriter, r *http.Request) {
	var timeout time.Duration
	var err error
	if query := r.URL.Query(); query.Has("wait") {
		timeout, err = parseNonNegativeDuration(query.Get("wait"))
		if err != nil {
			writeError(w, requestError("?wait="+query.Get("wait")+" is not a duration", err.Error(), "write it as in ?wait=30s, or leave it out"))
			return
		}
	}
	job := recipes.JobInfo{Ref: r.PathValue("id")}
	lookup := func(ctx context.Context, c *recipes.Client) (err error) {
		job, err = queueOf(c, r).Lookup(ctx, job.Ref)
		return err
	}
	wait := func(ctx context.Context, c *recipes.Client) error {
		final, err := queueOf(c, r).Wait(ctx, job.Ref)
		if final.State == "" {
			return err
		}
		job = final
		return nil
	}
	err = a.withClient(w, r, requestTimeout, lookup)
	if err == nil && timeout > 0 {
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout).Add(2 * requestTimeout)) // fails if the server has no deadlines
		full := a.Streams.Serve(func() { err = a.withClient(w, r, timeout, wait) })
		if errors.Is(err, context.DeadlineExceeded) {
			err = a.withClient(w, r, requestTimeout, lookup)
		}
		err = cmp.Or(full, err)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	web.WriteJSON(w, http.StatusOK, job)
}

// attachResult makes the body of the verdict "done", if there is one, the result of a queue's item.
func attachResult(w http.ResponseWriter, r *http.Request, hold any) error {
	it, open := hold.(*item)
	if open && it.setResult == nil {
		return requireEmptyBody(w, r)
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBody+1))
	if err != nil {
		return requestError("the body is incomplete", err.Error(), "send it again")
	}
	if !open || len(bytes.TrimSpace(body)) == 0 {
		return nil
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	result, err := readValue(w, r)
	if err != nil {
		return err
	}
	return it.setResult(result)
}

// permanentLossError returns the error for work that is lost and is not delivered again; nil for any other cause.
func permanentLossError(cause error) *problem.Error {
	p := problem.Problem{What: "you no longer hold the item", Do: "stop the work on it; it is not delivered again"}
	switch {
	case errors.Is(cause, recipes.ErrCancelled):
		p.Code = "job-cancelled"
	case errors.Is(cause, schedule.ErrTimeLimit):
		p.Code = "time-limit"
	default:
		return nil
	}
	p.Why = cause.Error()
	return &problem.Error{Problem: p, Err: recipes.ErrLost}
}
