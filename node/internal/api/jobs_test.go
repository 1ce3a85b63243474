package api_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestJobRoutes(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		send := itemRoutes(t, v)
		expect := func(method, path string, status int, want string) {
			t.Helper()
			got := send(method, path, "", status)
			if !strings.Contains(got, want) {
				t.Errorf("%s %s: %s lacks %s", method, path, got, want)
			}
		}
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: h.dialContext}}
		done := func(hold, result string, want int) {
			r, err := client.Post("http://localhost/v1/holds/"+hold+"/done", "application/json", strings.NewReader(result))
			if err != nil {
				t.Error(err)
				return
			}
			r.Body.Close()
			if r.StatusCode != want {
				t.Errorf("done with %.20s: %s", result, r.Status)
			}
		}
		progress := func(hold, value string, want int) {
			t.Helper()
			req, _ := http.NewRequest("PUT", "http://localhost/v1/holds/"+hold+"/progress", strings.NewReader(value))
			r, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			r.Body.Close()
			if r.StatusCode != want {
				t.Errorf("the progress %.20s: %s", value, r.Status)
			}
		}
		const items = "/v1/queues/jobs/items"
		send("POST", items+"?retain=-1s", "0", 400)
		send("POST", items+"?retain=1h", "1", 201)
		send("POST", items+"?retain=1h", "2", 201)
		c := h.acquire("/v1/queues/jobs/consumers")
		defer c.close()
		first := c.await("item")
		job := items + "/" + first.ID
		expect("GET", items+"/unknown", 404, "no-item")
		expect("GET", job+"?wait=soon", 400, "30s")
		progress(first.Hold, "40\n", 204)
		progress(first.Hold, "40 %", 400)
		progress(first.Hold, "", 400)
		progress(first.Hold, strings.Repeat("1", 1025), 400)
		progress("unknown", "1", 410)
		expect("GET", job+"?wait=2s", 200, `"running"`)
		expect("GET", job, 200, `"progress": 40`)
		expect("GET", "/v1/queues/jobs/jobs?values=true", 200, `"progress": 40`)
		if list := send("GET", "/v1/queues/jobs/jobs", "", 200); strings.Contains(list, "progress") {
			t.Errorf("a list without values has %s", list)
		}
		done(first.Hold, "text", 400)
		done(first.Hold, strings.Repeat("1", recipes.MaxResultSize+1), 400)
		time.AfterFunc(15*time.Second, func() { done(first.Hold, "42", 204) })
		expect("GET", job+"?wait=1m", 200, `"result": 42`)
		done(first.Hold, "42", 204)
		progress(first.Hold, "100", 410)
		expect("POST", job+"/cancel", 409, "job-finished")

		second := c.await("item")
		job = items + "/" + second.ID
		expect("POST", job+"/cancel", 204, "")
		if lost := c.await("lost"); lost.Hold != second.Hold || lost.Code != "job-cancelled" {
			t.Errorf("the consumer got %+v", lost)
		}
		done(second.Hold, "", 410)
		expect("GET", job+"?wait=1m", 200, `"cancelled"`)

		// The refused verdict has freed the consumer's only slot.
		stopped := time.Now()
		send("POST", items, "3", 201)
		third := c.await("item")
		if idle := time.Since(stopped); idle > 2*time.Second {
			t.Errorf("the next item came after %v", idle)
		}

		// A worker that reads no lines while it works learns of the cancellation from its verdict.
		expect("POST", items+"/"+third.ID+"/cancel", 204, "")
		c.await("lost")
		send("POST", items, "4", 201)
		c.await("item")
		late, err := client.Post("http://localhost/v1/holds/"+third.Hold+"/done", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer late.Body.Close()
		body, err := io.ReadAll(late.Body)
		if err != nil || !strings.Contains(string(body), "job-cancelled") {
			t.Errorf("a late verdict got %s, %v", body, err)
		}

		runner := h.acquire("/v1/schedules/tick?every=10s&time_limit=1s")
		defer runner.close()
		done(runner.await("item").Hold, "", 204)
		run := runner.await("item")
		if lost := runner.await("lost"); lost.Code != "time-limit" {
			t.Errorf("the runner got %+v", lost)
		}
		done(run.Hold, "", 410)
	})
}

func (h *host) dialContext(context.Context, string, string) (net.Conn, error) { return h.dial(), nil }

func TestListJobs(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		q := recipes.NewQueue[int](v, "q")
		receipts, err := q.EnqueueAll(t.Context(), []int{7, 8}, recipes.ItemOptions{ID: "own", Retain: time.Hour})
		if err != nil || q.Cancel(t.Context(), receipts[1].Ref) != nil {
			t.Fatal("no cancelled job: ", err)
		}
		mux := http.NewServeMux()
		a := api.API{Client: v.Recipes, Streams: api.NewCapacity(1)}
		a.Route(mux)
		a.RouteOperations(mux)
		expect := func(request string, status int, want, unwanted string) {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			w := httptest.NewRecorder()
			api.Normalize(mux).ServeHTTP(w, httptest.NewRequest(method, "/v1/"+path, nil))
			if got := w.Body.String(); w.Code != status || !strings.Contains(got, want) || (unwanted != "" && strings.Contains(got, unwanted)) {
				t.Errorf("%s: %d %s", request, w.Code, got)
			}
		}
		expect("GET queues/q/jobs", 200, `"own/1"`, `"value"`)
		expect("GET queues/q/jobs?state=ready&values", 200, `"value": 7`, "own/1")
		expect("GET queues/q/jobs?max=1", 200, `"next": "`+receipts[0].Ref, "own/1")
		expect("GET queues/q/jobs?cursor="+receipts[0].Ref, 200, "own/1", "own/0")
		expect("GET queues/q/jobs?next="+receipts[0].Ref, 400, "as ?cursor=", "")
		expect("GET queues/none/jobs", 200, `"jobs": []`, "next")
		expect("GET queues/q/jobs?state=failed", 400, "dead, done", "")
		expect("GET queues/q/items?state=done", 400, "not supported", "")
		expect("GET locks?state=of-a-login", 200, "", "")
		a.Streams.Serve(func() {
			expect("GET queues/q/items/"+receipts[1].Ref+"?wait=1s", 200, "cancelled", "")
			expect("GET queues/q/items/"+receipts[0].Ref+"?wait=1s", 503, "", "")
		})
		expect("GET queues/q", 200, `"outcomes": 1`, "")
		expect("DELETE queues/q/items?outcomes&dead", 400, "both", "")
		expect("DELETE queues/q/items?outcome=true", 400, `?outcomes=true for the outcomes"`, "")
		expect("DELETE queues/q/items?outcomes=yes", 400, `as in ?outcomes=true"`, "")
		expect("DELETE queues/q/items?outcomes", 200, `"removed": 1`, "")
		expect("GET queues/q/jobs", 200, "own/0", "own/1")
	})
}
