package page_test

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

// findLink returns the URL of the first link with that text.
func findLink(t *testing.T, body, text string) string {
	t.Helper()
	m := regexp.MustCompile(`<a href="([^"]*)"[^>]*>(<bdi>)?` + regexp.QuoteMeta(text) + `<`).FindStringSubmatch(body)
	if m == nil {
		t.Fatalf("no link %q in %s", text, body[strings.Index(body, "<main"):])
	}
	return html.UnescapeString(m[1])
}

func wantTexts(t *testing.T, body string, present bool, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(html.UnescapeString(body), text) != present {
			t.Errorf("%q is on the page: %t", text, !present)
		}
	}
}

// A count leads to its jobs, a page at a time, also without a quorum. No page has a payload, or refreshes itself.
func TestQueuePages(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		q := recipes.NewQueue[string](v.Recipes(), "-it's 50%")
		dead, err := q.Enqueue(ctx, "confidential", recipes.ItemOptions{ID: "invoice", Key: "printer", Priority: 2})
		if err != nil {
			t.Fatal(err)
		}
		taken, err := q.Receive(ctx, 1)
		if err != nil {
			t.Fatal(err)
		}
		why := strings.Repeat("no paper; ", 30) + "the end"
		if err := taken[0].Settle(recipes.Reject(why)); err != nil {
			t.Fatal(err)
		}
		if _, err := q.EnqueueAll(ctx, slices.Repeat([]string{"confidential"}, 120), recipes.ItemOptions{Delay: time.Hour}); err != nil {
			t.Fatal(err)
		}
		v.LoseLeader(time.Hour)
		defer v.Heal()
		open := func(query string) string {
			_, body := getQuery(page.Node{Command: "acme cluster"}, v.Etcd(), query)
			if query != "" {
				wantTexts(t, body, false, "confidential", "<script", "data-route", "cannot be read")
			}
			return body
		}
		overview := open("")

		first := open(findLink(t, overview, "120"))
		second := open(findLink(t, first, "Next page"))
		if a, b := strings.Count(first, `scope="row"`), strings.Count(second, `scope="row"`); a != 100 || b != 20 {
			t.Errorf("the pages have %d and %d jobs", a, b)
		}
		wantTexts(t, second, true, `"Due" class="short"><bdi>`, "<small><bdi>in ")
		wantTexts(t, second, false, "Next page", "invoice")

		list := findLink(t, overview, "1")
		letters := open(list)
		wantTexts(t, letters, true, "no paper", "key printer", "priority 2", "<bdi>since ", `href="v1/queues/-it%27s%2050%25/jobs?state=dead&values=true"`)
		wantTexts(t, letters, false, "the end", "queue dead")
		wantTexts(t, open(findLink(t, letters, "invoice")), true, why,
			`<code>acme cluster queue dead requeue -- '-it'\''s 50%' `+dead.Ref+"</code>", "queue dead drop")
		wantTexts(t, open(list+"&job=+invoice+"), true, why)
		wantTexts(t, open(list+"&job=unknown"), true, "None found")

		// A handler that does not show queues does not open one.
		w := httptest.NewRecorder()
		page.Handler(func(context.Context) page.Node { return page.Node{} }, v.Etcd, []kinds.Kind{kinds.Locks.Any()}, mask.Mask{}).
			ServeHTTP(w, httptest.NewRequest("GET", "/"+list, nil))
		wantTexts(t, w.Body.String(), false, "invoice")
	})
}

// With Operate, each job has the buttons of its state, which name it by its ref. No page shows progress.
func TestJobButtons(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx := t.Context()
		q := recipes.NewQueue[int](v.Recipes(), "a/b")
		routes := map[string]string{}
		for _, id := range []string{"dead", "done", "running"} {
			receipt, err := q.Enqueue(ctx, 0, recipes.ItemOptions{ID: id, Retain: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			routes[id] = `data-route="v1/queues/a%2Fb/items/` + receipt.Ref
			taken, err := q.Receive(ctx, 1)
			if err != nil {
				t.Fatal(err)
			}
			switch id {
			case "dead":
				v.Elapse(time.Hour)
				err = taken[0].Settle(recipes.Reject("no paper"))
			case "done":
				err = taken[0].Settle(nil)
			default:
				err = taken[0].SetProgress("confidential")
			}
			if err != nil {
				t.Fatal(err)
			}
			v.Elapse(2 * time.Minute)
		}
		h, list := getQuery(page.Node{Operate: true}, v.Etcd(), "?queue=a%2Fb")
		checkPolicy(t, h, list)
		wantTexts(t, list, true, `"POST" `+routes["dead"]+`/requeue" data-question=""`, `"DELETE" `+routes["dead"]+`?dead=true" data-question="Drop`,
			`"POST" `+routes["running"]+`/cancel" data-question="Cancel`, `line"><bdi>6 min ago`, `line"><bdi>2 min ago`)
		wantTexts(t, list, false, routes["done"], routes["dead"]+"/cancel", "confidential", "v1/events")
		_, running := getQuery(page.Node{Operate: true}, v.Etcd(), findLink(t, list, "running")+"&job=running")
		wantTexts(t, running, true, routes["running"], "<code>peer queue cancel a/b ")
		wantTexts(t, running, false, "confidential")
	})
}

// A failed schedule's page has its whole error and its next run.
func TestSchedulePage(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithCancel(t.Context())
		var runner sync.WaitGroup
		defer runner.Wait()
		defer cancel()
		why := strings.Repeat("no tape; ", 30) + "the end"
		runner.Go(func() {
			schedule.Run(ctx, v, "backup", schedule.Every(time.Hour), func(context.Context, *schedule.Job) error { return errors.New(why) })
		})
		v.Elapse(70 * time.Minute)
		_, overview := get(page.Node{}, v.Etcd())
		wantTexts(t, overview, false, "the end")
		_, body := getQuery(page.Node{}, v.Etcd(), findLink(t, overview, "backup"))
		wantTexts(t, body, true, why, `"Next" class="short"><bdi>`, "<small><bdi>in ")
		wantTexts(t, body, false, "None found")
		_, body = getQuery(page.Node{}, v.Etcd(), "?queue=schedule/unknown")
		wantTexts(t, body, true, "None found")
	})
}

// The keys of RunAssigned are listed under their service, and not among the locks.
func TestSharedWork(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithCancel(t.Context())
		var work sync.WaitGroup
		defer work.Wait()
		defer cancel()
		c := v.Recipes()
		me, err := c.Register(ctx, recipes.Instance{Service: "site/cameras", ID: "box1", Addr: recipes.NoAddr})
		if err != nil {
			t.Fatal(err)
		}
		var keys []string
		for i := range 12 {
			keys = append(keys, fmt.Sprintf("cam%02d", i))
		}
		work.Go(func() {
			me.RunAssigned(ctx, slices.Values(keys), func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
		})
		if _, err := c.Mutex("migrate").Lock(ctx); err != nil {
			t.Fatal(err)
		}
		v.Elapse(2 * time.Second)

		_, body := get(page.Node{}, v.Etcd())
		wantTexts(t, body, true, "Locks</a> 1<", "<bdi>migrate<", "box1 ("+c.Owner()+"): cam00, cam01, cam02, cam03, cam04, cam05 and 6 more")
		wantTexts(t, body, false, "cameras/cam", "0 of")
		_, body = getQuery(page.Node{}, v.Etcd(), findLink(t, body, "keys: 12"))
		wantTexts(t, body, true, keys...)

		info, err := kinds.Services.Get(ctx, c, "site/cameras") // of HTTP and peer registry show
		if err != nil || len(info.Assignments) != len(keys) {
			t.Errorf("%+v, %v", info, err)
		}
	})
}

func TestScheduleStates(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithCancel(t.Context())
		var runner sync.WaitGroup
		defer runner.Wait()
		defer cancel()
		const period = 2 * time.Minute
		first := true
		runner.Go(func() {
			schedule.Run(ctx, v, "backup", schedule.Every(period), func(ctx context.Context, _ *schedule.Job) error {
				if !first {
					<-ctx.Done()
				}
				first = false
				return errors.New("no tape")
			})
		})
		runs := recipes.NewQueue[any](v, "schedule/backup")
		v.Elapse(4 * period)
		_, body := get(page.Node{}, v.Etcd())
		wantTexts(t, body, true, "<bdi>running<", "the run before: no tape", "Schedules</a> 1, needs attention")
		wantTexts(t, body, false, "overdue")

		jobs, err := runs.Jobs(ctx, recipes.JobsOptions{State: recipes.JobRunning})
		if err = errors.Join(err, runs.Pause(ctx), runs.Cancel(ctx, jobs.Jobs[0].Ref)); err != nil {
			t.Fatal(err)
		}
		v.Elapse(period)
		_, overview := get(page.Node{}, v.Etcd())
		_, own := getQuery(page.Node{}, v.Etcd(), "?queue=schedule/backup")
		for _, body := range []string{overview, own} {
			wantTexts(t, body, true, "<bdi>cancelled<", `"Next" class="short"><bdi>paused<`)
			wantTexts(t, body, false, "overdue", "<bdi>running</bdi></td>")
		}
		wantTexts(t, own, true, "It is paused", "<code>peer queue resume schedule/backup</code>")
	})
}

// A row that needs attention is shown even if it sorts after all that fit.
func TestLongListShowsBadRows(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for i := range 501 {
			if err := recipes.NewQueue[int](v, fmt.Sprint("a", i)).Pause(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		_, body := get(page.Node{}, v.Etcd())
		wantTexts(t, body, false, "needs attention")
		if _, err := recipes.NewQueue[int](v, "unattended").Enqueue(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		_, body = get(page.Node{}, v.Etcd())
		wantTexts(t, body, true, "<bdi>unattended<", "Queues</a> 502, needs attention")
		_, body = getQuery(page.Node{}, v.Etcd(), "?list=queues")
		wantTexts(t, body, true, "<bdi>unattended<", "2 more are not shown")
	})
}

func TestFullLastPageHasNoNext(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		if _, err := recipes.NewQueue[int](v, "mail").EnqueueAll(t.Context(), make([]int, 200)); err != nil {
			t.Fatal(err)
		}
		_, body := getQuery(page.Node{}, v.Etcd(), "?queue=mail")
		_, body = getQuery(page.Node{}, v.Etcd(), findLink(t, body, "Next page"))
		wantTexts(t, body, false, "Next page")
		if rows := strings.Count(body, `role="rowheader"`); rows != 100 {
			t.Errorf("the last page has %d jobs", rows)
		}
	})
}
