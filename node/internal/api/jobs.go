package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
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
	finished := slices.Contains([]recipes.JobState{recipes.JobDone, recipes.JobCancelled, recipes.JobDead, recipes.JobNotFound}, job.State)
	if err == nil && timeout > 0 && !finished {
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

// serveJobs responds with one page of a queue's jobs.
func (a API) serveJobs(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	o := recipes.JobsOptions{State: recipes.JobState(query.Get("state")), Cursor: query.Get("cursor"), Values: query.Get("values") == "true"}
	var page recipes.JobPage[json.RawMessage]
	var err error
	if o.Max, err = parseMaxItems(r, 100); err == nil {
		err = a.withClient(w, r, requestTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
			page, err = queueOf(c, r).Jobs(ctx, o)
			return err
		})
	}
	if err != nil {
		writeError(w, err)
		return
	}
	web.WriteJSON(w, http.StatusOK, page)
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

// serveProgress makes the body the progress of a queue's item. It does not wait for the write.
func (hs *Holds) serveProgress(w http.ResponseWriter, r *http.Request) {
	hold := hs.find(r)
	progress, err := readValue(w, r)
	switch it, open := hold.(*item); {
	case err != nil:
	case !open:
		err = errWrongHoldKind(hold)
	case it.setProgress == nil:
		err = requestError("this hold has no progress", "it is a run of a schedule or a message, and not an item of a queue", "omit this request")
	case !it.valid():
		err = errNotHeld
	default:
		err = it.setProgress(progress)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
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
