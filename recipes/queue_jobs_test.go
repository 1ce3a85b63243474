package recipes_test

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// allJobs reads all pages. It calls between after each.
func allJobs[T any](ctx context.Context, q *recipes.Queue[T], o recipes.JobsOptions, between func(recipes.JobPage[T])) (all []recipes.Job[T]) {
	for {
		page := must(q.Jobs(ctx, o))
		all = append(all, page.Jobs...)
		between(page)
		if o.Cursor = page.Next; o.Cursor == "" {
			return all
		}
	}
}

func TestJobsByState(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("worker")
		enqueue := func(id recipes.JobState, o recipes.ItemOptions) string {
			o.ID, o.Retain = string(id), time.Hour
			return must(q.Enqueue(w.ctx, 7, o)).Ref
		}
		take := func(id recipes.JobState) *recipes.Delivery[int] {
			enqueue(id, recipes.ItemOptions{})
			return must(q.Receive(w.ctx, 1))[0]
		}
		done := take(recipes.JobDone)
		check(t, done.SetResult(42))
		check(t, done.Settle(nil))
		check(t, take(recipes.JobDead).Settle(recipes.Reject("no paper")))
		take(recipes.JobRunning)
		check(t, q.Pause(w.ctx))
		enqueue(recipes.JobReady, recipes.ItemOptions{Priority: 1})
		enqueue(recipes.JobDelayed, recipes.ItemOptions{Delay: time.Hour})
		enqueue(recipes.JobBlocked, recipes.ItemOptions{After: []string{"dead"}})
		check(t, q.Cancel(w.ctx, enqueue(recipes.JobCancelled, recipes.ItemOptions{})))

		for _, perPage := range []int{0, 1, 2, 7} {
			all := allJobs(w.ctx, q, recipes.JobsOptions{Max: perPage, Values: true}, func(page recipes.JobPage[int]) {
				if perPage > 0 && len(page.Jobs) > perPage {
					t.Errorf("a page of %d has %d jobs", perPage, len(page.Jobs))
				}
			})
			if len(all) != 7 || !slices.IsSortedFunc(all, func(a, b recipes.Job[int]) int { return strings.Compare(a.Ref, b.Ref) }) {
				t.Fatalf("pages of %d: %+v", perPage, all)
			}
			for _, job := range all {
				finished := job.State == recipes.JobDone || job.State == recipes.JobCancelled
				if job.ID != string(job.State) || (job.Value == 7) == finished || !reflect.DeepEqual(job.JobInfo, must(q.Lookup(w.ctx, job.Ref))) {
					t.Errorf("%+v", job)
				}
				job.Result, job.Value = nil, 0
				if got := must(q.Jobs(w.ctx, recipes.JobsOptions{State: job.State})).Jobs; !reflect.DeepEqual(got, []recipes.Job[int]{job}) {
					t.Errorf("%s: %+v", job.State, got)
				}
			}
		}
		for _, o := range []recipes.JobsOptions{{State: "failed"}, {State: recipes.JobNotFound}, {Max: -1}, {Cursor: "2"}} {
			_, err := q.Jobs(w.ctx, o)
			wantError(t, err, recipes.ErrOption)
		}
	})
}

// Jobs finish between the pages, and payloads and results are large.
func TestJobsPages(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		large := strings.Repeat("x", 60_000)
		receipts := must(q.EnqueueAll(w.ctx, slices.Repeat([]string{large}, 160), retained))
		finish := func(page recipes.JobPage[string]) {
			if len(page.Jobs) > 71 {
				t.Errorf("a page has %d large values", len(page.Jobs))
			}
			for n := min(must(q.Len(w.ctx)), 90); n > 0; n-- {
				d := must(q.Receive(w.ctx, 1))[0]
				check(t, d.SetResult(large))
				check(t, d.Settle(nil))
			}
		}
		for range 2 {
			all := allJobs(w.ctx, q, recipes.JobsOptions{Max: 1000, Values: true}, finish)
			if !slices.EqualFunc(all, receipts, func(j recipes.Job[string], r recipes.Receipt) bool {
				return j.Ref == r.Ref && (j.Value == large || len(j.Result) > len(large))
			}) {
				t.Errorf("got %d of %d jobs, or wrong ones", len(all), len(receipts))
			}
		}
	})
}

func TestPurgeOutcomes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, f := w.queueProcess("")
		first := must(q.Enqueue(w.ctx, 0, retained)).Ref
		must(q.EnqueueAll(w.ctx, make([]int, 149), recipes.ItemOptions{After: []string{first}, Retain: time.Minute}))
		check(t, q.Cancel(w.ctx, first))
		must(q.Purge(w.ctx))
		if all := must(w.any.Queues(w.ctx)); len(all) != 1 || all[0].Outcomes != 150 || must(q.Info(w.ctx)).Outcomes != 150 {
			t.Errorf("%+v", all)
		}
		stays := must(q.Enqueue(w.ctx, 0)).Ref
		f.set(func(f *faults) { f.full = true })
		if n := must(q.PurgeOutcomes(w.ctx)); n != 150 {
			t.Errorf("%d outcomes were deleted", n)
		}
		if left := must(q.Jobs(w.ctx)).Jobs; len(left) != 1 || left[0].Ref != stays {
			t.Errorf("%+v", left)
		}
	})
}

// All pages of one state together read each job only a few times.
func TestJobsPagesTakeLinearTime(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[int](w.any, "a")
		first := must(q.Enqueue(w.ctx, 0, retained)).Ref
		must(q.EnqueueAll(w.ctx, make([]int, 199), recipes.ItemOptions{After: []string{first}, Retain: time.Minute}))
		check(t, q.Cancel(w.ctx, first))
		const ready = 2000
		must(q.EnqueueAll(w.ctx, make([]int, ready), recipes.ItemOptions{Priority: -1}))

		c, values := w.reader(false)
		o := recipes.JobsOptions{State: recipes.JobCancelled, Max: 10}
		all := allJobs(w.ctx, recipes.NewQueue[int](c, "a"), o, func(recipes.JobPage[int]) {})
		if len(all) != 200 || values.Load() > 2*ready {
			t.Errorf("listing %d jobs read %d values", len(all), values.Load())
		}

		// A page that items fill reads no outcome, since results can be large.
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{Priority: 1}))
		reader, f := w.queueProcess("")
		f.set(func(f *faults) {
			f.failing = func(key string) bool {
				if strings.Contains(key, "/outcome/m") {
					t.Errorf("it reads %s", key)
				}
				return false
			}
		})
		must(reader.Jobs(w.ctx, recipes.JobsOptions{Max: 1}))
	})
}

func TestJobTimes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q, _ := w.queueProcess("worker")
		start := time.Now().Truncate(time.Millisecond)
		near := func(got, want time.Time) bool { return got.Sub(want).Abs() < time.Second }
		ref := must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{Delay: time.Minute, Priority: -2, Key: "printer"})).Ref
		must(q.Enqueue(w.ctx, 0, recipes.ItemOptions{ID: "next", After: []string{ref}}))
		job := must(q.Lookup(w.ctx, ref))
		if !near(job.Enqueued, start) || !near(job.Due, start.Add(time.Minute)) || job.Priority != -2 || job.Key != "printer" {
			t.Errorf("delayed: %+v", job)
		}
		d := must(q.Receive(w.ctx, 1))[0]
		if jobs := must(q.Jobs(w.ctx, recipes.JobsOptions{State: "taken"})).Jobs; len(jobs) != 1 || jobs[0].Ref != ref || !jobs[0].Due.IsZero() {
			t.Errorf("taken: %+v", jobs)
		}
		if jobs := must(q.Jobs(w.ctx, recipes.JobsOptions{State: "waiting"})).Jobs; len(jobs) != 1 || jobs[0].ID != "next" || !jobs[0].Due.IsZero() {
			t.Errorf("waiting: %+v", jobs)
		}
		check(t, d.Settle(recipes.Reject("no paper")))
		if job := must(q.Lookup(w.ctx, ref)); !near(job.Enqueued, start) || !job.Due.IsZero() || job.Priority != -2 || job.Key != "printer" {
			t.Errorf("dead: %+v", job)
		}
	})
}
