package page

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

const (
	jobsTimeout = 10 * time.Second // bounds a read of jobs, which may search a whole queue
	jobsPerPage = 100
)

// A jobsQuery selects a page of the jobs of a queue, or one job.
type jobsQuery struct {
	Queue  string
	State  recipes.JobState
	Cursor string
	Job    string // a ref or an ID
}

func parseJobsQuery(v url.Values) jobsQuery {
	q := jobsQuery{Queue: v.Get("queue"), State: recipes.JobState(v.Get("state")), Cursor: v.Get("cursor"), Job: v.Get("job")}
	if name, err := url.PathUnescape(q.Queue); err == nil {
		q.Queue = name
	}
	return q
}

// EscapedQueue is the name in a form or a link. A browser would alter line breaks and invalid UTF-8 in a form.
func (q jobsQuery) EscapedQueue() string { return url.PathEscape(q.Queue) }

// URL returns the relative address of the page.
func (q jobsQuery) URL() string {
	v := q.pageParams()
	v.Set("queue", q.EscapedQueue())
	if q.Job != "" {
		v.Set("job", q.Job)
	}
	return "?" + v.Encode()
}

// ValuesURL returns the route that has the payloads, progress and results of this page. The page itself never shows
// them, so that whatever guards the routes also guards the values.
func (q jobsQuery) ValuesURL() string {
	route := "v1/queues/" + q.EscapedQueue()
	if q.Job != "" {
		return route + "/items/" + url.PathEscape(q.Job)
	}
	v := q.pageParams()
	v.Set("values", "true")
	return route + "/jobs?" + v.Encode()
}

// PayloadsURL returns the route that has the payload of the page's one job. Only a list has payloads.
func (v *jobsView) PayloadsURL() string {
	if v.Job == "" || len(v.jobs) == 0 {
		return ""
	}
	return jobsQuery{Queue: v.Queue, State: v.jobs[0].State}.ValuesURL()
}

func (q jobsQuery) pageParams() url.Values {
	v := url.Values{}
	if q.State != "" {
		v.Set("state", string(q.State))
	}
	if q.Cursor != "" {
		v.Set("cursor", q.Cursor)
	}
	return v
}

// States returns a link for each state. The current state has none.
func (q jobsQuery) States() (links []Line) {
	for _, state := range []recipes.JobState{
		"", recipes.JobReady, recipes.JobDelayed, recipes.JobBlocked, recipes.JobRunning, recipes.JobDead, recipes.JobDone, recipes.JobCancelled,
	} {
		link := Line{Text: cmp.Or(string(state), "all")}
		if to := (jobsQuery{Queue: q.Queue, State: state}); to != q {
			link.Link = to.URL()
		}
		links = append(links, link)
	}
	return links
}

// A jobsView is the result of a jobsQuery.
type jobsView struct {
	jobsQuery
	Next   string // the URL of the next page, if any
	Paused bool
	Unused bool // the queue has no job and no consumer, so its name may be mistyped

	jobs []recipes.JobInfo
	err  error
}

// read leaves a missing job out, which is no error. A lookup occupies a place in searches.
func (v *jobsView) read(ctx context.Context, c *recipes.Client, searches chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, jobsTimeout)
	defer cancel()
	queue := recipes.NewQueue[json.RawMessage](c, v.Queue)
	v.readState(ctx, queue)
	if v.Job == "" {
		// One more job shows whether the next page has any.
		page, err := queue.Jobs(ctx, recipes.JobsOptions{State: v.State, Cursor: v.Cursor, Max: jobsPerPage + 1})
		v.err = err
		if len(page.Jobs) > jobsPerPage {
			page.Jobs = page.Jobs[:jobsPerPage]
			v.Next = jobsQuery{Queue: v.Queue, State: v.State, Cursor: page.Jobs[jobsPerPage-1].Ref}.URL()
		}
		for _, job := range page.Jobs {
			v.jobs = append(v.jobs, job.JobInfo)
		}
		return
	}
	select {
	case searches <- struct{}{}:
		defer func() { <-searches }()
	case <-ctx.Done():
		v.err = errors.New("other searches are still running; load this page again")
		return
	}
	job, err := queue.Lookup(ctx, v.Job)
	if pasted := strings.TrimSpace(v.Job); errors.Is(err, recipes.ErrNoItem) && pasted != v.Job {
		v.Job = pasted
		job, err = queue.Lookup(ctx, v.Job)
	}
	switch {
	case errors.Is(err, recipes.ErrNoItem), job.State == recipes.JobNotFound:
	case err != nil:
		v.err = err
	default:
		v.jobs = []recipes.JobInfo{job}
	}
}

// readState sets Paused and Unused, unless the queue cannot be read in time. A very long one must not delay its jobs.
func (v *jobsView) readState(ctx context.Context, queue *recipes.Queue[json.RawMessage]) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	q, err := queue.Info(ctx)
	if err != nil {
		return
	}
	v.Paused = q.Paused
	v.Unused = q.Ready+q.Delayed+q.Held+q.Waiting+q.Taken+q.Dead+q.Outcomes+len(q.Consumers) == 0
}

// ValuesAdvice replaces the link of ValuesURL where that route is not served.
func (q jobsQuery) ValuesAdvice() string {
	return "To see payloads, progress and results: peer queue jobs " + problem.QuoteArg(q.Queue) + " --values"
}

// section returns the table of the jobs.
func (v *jobsView) section(n Node, now time.Time) Section {
	s := Section{ID: "jobs", Title: "Jobs", Heads: []string{"Job", "State", "Attempts", "Enqueued", "Due", "Worker", "Last error"}}
	if v.err != nil {
		s.Trouble = v.err.Error()
	}
	operate := n.Operate && isRoutable(v.Queue)
	if operate || v.Job != "" {
		s.Heads = append(s.Heads, "Actions")
	}
	return addRows(s, v.jobs, func(j recipes.JobInfo) []Cell {
		name := Text(cmp.Or(j.ID, j.Ref)).linkTo(jobsQuery{Queue: v.Queue, Job: j.Ref}.URL())
		if j.ID != "" {
			name.Lines = append(name.Lines, Line{Text: j.Ref})
		}
		if j.Key != "" {
			name.Lines = append(name.Lines, Line{Text: "key " + j.Key})
		}
		if j.Priority != 0 {
			name.Lines = append(name.Lines, Line{Text: fmt.Sprintf("priority %d", j.Priority)})
		}
		var worker, why Cell
		if j.Owner != "" {
			worker = Text(j.Owner)
		}
		if v.Job == "" { // the page of one job has the whole text
			j.Why = truncate(j.Why)
		}
		if j.Why != "" {
			why = Text(j.Why)
		}
		state := Fixed(string(j.State)).BadIf(j.State == recipes.JobDead)
		if since := Moment(j.Since, now); !j.Since.IsZero() {
			state.Lines = []Line{{Text: "since " + since.Main[0]}, {Text: since.More[0]}}
		}
		for _, ref := range j.WaitsFor {
			state.Lines = append(state.Lines, Line{Text: "waits for " + v.describeBlocker(ref), Link: jobsQuery{Queue: v.Queue, Job: ref}.URL()})
		}
		cells := []Cell{name, state, numberCell(j.Attempt), Moment(j.Enqueued, now), Moment(j.Due, now), worker, why}
		var actions Cell
		if v.Job != "" {
			actions.Lines = v.commandsFor(j, n.Command)
		}
		if operate {
			actions.buttons = v.buttonsFor(j)
		}
		return append(cells, actions)[:len(s.Heads)]
	})
}

// describeBlocker names a job that another one waits for. Of a job that is not on the page, only the ref is known.
func (v *jobsView) describeBlocker(ref string) string {
	at := slices.IndexFunc(v.jobs, func(j recipes.JobInfo) bool { return j.Ref == ref })
	if at < 0 {
		return ref
	}
	name := truncate(cmp.Or(v.jobs[at].ID, ref))
	if v.jobs[at].State == recipes.JobDead {
		return "the dead letter " + name
	}
	return name
}
